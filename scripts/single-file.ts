/** `npm run bundle` builds `release/lockkeeper.cjs`, a self-contained script for hosts with Node but no glibc. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bundleSingleFile } from './bundle.ts'

const RELEASE = join(import.meta.dirname, '..', 'release')

void bundleSingleFile().then(code => {
  mkdirSync(RELEASE, { recursive: true })
  writeFileSync(join(RELEASE, 'lockkeeper.cjs'), code, { mode: 0o755 })
  console.error('Built release/lockkeeper.cjs')
})
