import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { downloadRelease } from '../../../../src/member/etcd/download.ts'
import type { EtcdRelease } from '../../../../src/member/etcd/download.ts'

t.test('caches etcd and its tools only if the checksum matches', async t => {
  const directory = t.testdir({ cache: {} })
  const cache = join(directory, 'cache')
  const name = `etcd-v9.9.9-${process.platform}-${process.arch.replace('x64', 'amd64')}`
  mkdirSync(join(directory, name))
  for (const file of ['etcd', 'etcdctl', 'etcdutl', 'README.md']) writeFileSync(join(directory, name, file), file)
  execFileSync('tar', ['-czf', 'archive', name], { cwd: directory })
  const archive = readFileSync(join(directory, 'archive'))
  const server = createServer((request, response) => {
    response.writeHead(request.url === `/v9.9.9/${name}.tar.gz` ? 200 : 404).end(archive)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => server.close())
  const release = (checksum: string): EtcdRelease => ({
    version: '9.9.9',
    baseUrl: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    sha256: { [`${process.platform}-${process.arch}`]: checksum }
  })

  await t.rejects(downloadRelease(cache, undefined, release('0'.repeat(64))), { code: 'ChecksumMismatch' })
  t.same(readdirSync(cache), [])
  const checksum = createHash('sha256').update(archive).digest('hex')
  const searchPath = process.env['PATH']
  t.teardown(() => { process.env['PATH'] = searchPath })
  process.env['PATH'] = cache // It has no tar.
  t.equal(await downloadRelease(cache, undefined, release(checksum)), join(cache, '9.9.9', 'etcd'))
  t.same(readdirSync(join(cache, '9.9.9')), ['etcd', 'etcdctl', 'etcdutl'])
  t.equal(readFileSync(join(cache, '9.9.9', 'etcdutl'), 'utf8'), 'etcdutl')
})
