import type { Test } from 'tap'
import { findViolations, simulate } from './build.ts'

/** `npm test` runs this many seeds, from the first. */
export const SAMPLE_SEEDS = 4

/** Asserts that a number of seeds run without a violation, and returns the simulation's output. */
export async function checkSeeds (
  t: Test, bundlePath: string, count: number, ...flags: readonly string[]
): Promise<string> {
  const output = await simulate(bundlePath, '--seeds', String(count), ...flags)
  t.match(output, new RegExp(`^${count} seeds`, 'm'))
  t.same(findViolations(output), [])
  return output
}
