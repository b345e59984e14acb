import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { addToCache } from '../../../scripts/fetch-etcd.ts'

t.test('does not cache a binary that fails to run', async t => {
  const directory = t.testdir({ cache: {}, etcd: '#!/bin/sh\nexit 1\n' })
  await t.rejects(addToCache(join(directory, 'cache'), join(directory, 'etcd')), /does not run/)
  t.same(readdirSync(join(directory, 'cache')), [])
})
