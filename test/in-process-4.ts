import { runShard } from './support/shard.ts'

await runShard(4, 4)
