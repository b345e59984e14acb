import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { addToCache, fetchEtcd } from '../../../scripts/fetch-etcd.ts'

t.test('does not cache a binary that fails to run', async t => {
  const directory = t.testdir({ cache: {}, etcd: '#!/bin/sh\nexit 1\n' })
  await t.rejects(addToCache(join(directory, 'cache'), join(directory, 'etcd')), /does not run/)
  t.same(readdirSync(join(directory, 'cache')), [])
})

t.test('falls back to Debian if the release is unavailable, but not if its checksum differs', async t => {
  let status: number
  const mirror = createServer((_request, response) => response.writeHead(status).end('not the release'))
  await once(mirror.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => mirror.close())
  const mirrorUrl = `http://127.0.0.1:${(mirror.address() as AddressInfo).port}`
  // Without a PATH, the fallback cannot run apt. Node 24 ignores a replaced `process.env` when it starts a process.
  const overrides = { XDG_CACHE_HOME: t.testdir(), PATH: '/nonexistent', LOCKKEEPER_ETCD_MIRROR: mirrorUrl }
  const original = { ...process.env }
  t.teardown(() => {
    for (const name of Object.keys(overrides)) Reflect.deleteProperty(process.env, name)
    Object.assign(process.env, original)
  })
  Object.assign(process.env, overrides)
  const log = t.capture(console, 'error')
  for (const [response, fallsBack] of [[404, true], [200, false]] as const) {
    status = response
    t.equal(await fetchEtcd(), false)
    t.equal(log.args().join().includes('from Debian'), fallsBack, `status ${status}`)
  }
})
