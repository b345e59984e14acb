/** The entry point of `npm run sim`. See main.ts for the options. */
import { spawnSync } from 'node:child_process'
import { buildSimulation } from './build.ts'

const bundlePath = await buildSimulation('sim')
const { status } = spawnSync(process.execPath, [bundlePath, ...process.argv.slice(2)], { stdio: 'inherit' })
process.exitCode = status ?? 1
