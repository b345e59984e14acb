import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { addToCache, fetchEtcd } from '../../../scripts/fetch-etcd.ts'

t.test('does not cache a binary that fails to run', async t => {
  const directory = t.testdir({ cache: {}, etcd: '#!/bin/sh\nexit 1\n' })
  await t.rejects(addToCache(join(directory, 'cache'), join(directory, 'etcd')), /does not run/)
  t.same(readdirSync(join(directory, 'cache')), [])
})

t.test('falls back to Debian if the release is unavailable, but not if its checksum differs', async t => {
  // Without a PATH, the fallback cannot run apt.
  t.intercept(process, 'env', { value: { HOME: t.testdir(), PATH: '/nonexistent' } })
  const log = t.capture(console, 'error')
  for (const [status, fallsBack] of [[404, true], [200, false]] as const) {
    t.capture(globalThis, 'fetch', async () => new Response('not the release', { status }))
    t.equal(await fetchEtcd(), false)
    t.equal(log.args().join().includes('from Debian'), fallsBack, `status ${status}`)
  }
})
