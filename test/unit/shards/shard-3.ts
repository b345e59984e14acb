import { runShard } from './run.ts'

await runShard(3, 3)
