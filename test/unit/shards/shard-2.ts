import { runShard } from './run.ts'

await runShard(2, 3)
