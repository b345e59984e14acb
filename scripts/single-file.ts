/** `npm run bundle` makes `release/lockkeeper.cjs`: everything in one file, for hosts with Node and without glibc. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bundleOneFile } from './bundle.ts'

const RELEASE = join(import.meta.dirname, '..', 'release')

void bundleOneFile().then(({ code }) => {
  mkdirSync(RELEASE, { recursive: true })
  writeFileSync(join(RELEASE, 'lockkeeper.cjs'), code, { mode: 0o755 })
  console.error('Made release/lockkeeper.cjs')
})
