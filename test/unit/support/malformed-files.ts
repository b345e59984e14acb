import { onMalformedFile } from '../../../src/lib/state-file.ts'

/** Returns the list that gets this process's warnings about malformed files from now on. They are not printed. */
export function collectMalformedFiles (): readonly string[] {
  const warnings: string[] = []
  onMalformedFile(warning => { warnings.push(warning) })
  return warnings
}
