/** Checks that routine traffic appears neither in etcd's count of failed calls nor among its log warnings. */
import { join } from 'node:path'
import t from 'tap'
import { connectEtcd, loadEtcdOptions } from '../../src/etcd/connect.ts'
import { createEtcdHttpClient } from '../../src/etcd/probe/http-client.ts'
import { buildMemberConfig, parseExtraFlags } from '../../src/member/etcd/config.ts'
import { findPreflightBlocker } from '../../src/member/join/preflight/readiness.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import type { MemberFile } from '../../src/member/state/member-file.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { startCluster } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { dryRunResponse } from '../support/joiner.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

const CALL_OPTIONS = { timeoutMs: 20_000 }
/** etcd counts about half of all canceled keep-alives as failed, so this many cannot pass by chance. */
const KEEP_ALIVE_COUNT = 50
const KEEP_ALIVE_SAMPLE = /^grpc_server_handled_total\{grpc_code="(\w+)",grpc_method="LeaseKeepAlive".* ([1-9]\d*)$/gm

const directory = await temporaryDirectory(t)
const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
const ca = await createCa('etcd-ca')
await writePublic(tls.ca, ca.cert)
await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }))

const metricsUrl = await freeUrl('http')
const { first: member } = await startCluster(t, { tls, extraArgs: [`--listen-metrics-urls=${metricsUrl}`] })

/** Returns the number of keep-alive calls that etcd has finished, by gRPC code. */
async function countKeepAlives (): Promise<Record<string, number>> {
  const response = await fetch(`${metricsUrl}/metrics`)
  const samples = [...(await response.text()).matchAll(KEEP_ALIVE_SAMPLE)]
  return Object.fromEntries(samples.map(([, code = '', count]) => [code, Number(count)]))
}

t.test('etcd counts every lease keep-alive as successful', async t => {
  const etcd = connectEtcd(await loadEtcdOptions({ endpoints: [member.clientUrl], ...tls }, 'private'))
  t.teardown(etcd.close)
  const lease = await etcd.store.leaseGrant(600_000, CALL_OPTIONS)
  if (!lease.ok) throw new Error(lease.failure.message)

  for (let sent = 0; sent < KEEP_ALIVE_COUNT; sent++) await etcd.store.leaseKeepAlive(lease.value, CALL_OPTIONS)

  const counts = await until('etcd has finished every call', async () => {
    const counts = await countKeepAlives()
    const total = Object.values(counts).reduce((sum, count) => sum + count, 0)
    return total === KEEP_ALIVE_COUNT && counts
  })
  t.same(counts, { OK: KEEP_ALIVE_COUNT })
})

t.test('etcd rejects no connection from the preflight of a joiner that has no certificate yet', async t => {
  const joiner: MemberFile = { node: 'a', peerUrl: 'https://a:2380', clientUrl: 'https://a:2379', phase: 'intended' }
  const memberDir = new MemberDir(directory)
  const config = buildMemberConfig({ memberDir, extraFlags: parseExtraFlags([]) }, joiner, undefined)
  t.equal(await findPreflightBlocker(dryRunResponse({ peerUrls: [[member.peerUrl]] }), config), undefined)

  // Provoke a different warning, to know that the log is complete up to this point.
  const client = createEtcdHttpClient({})
  t.teardown(client.close)
  await client.get(member.peerUrl.replace('https:', 'http:'), '/version', CALL_OPTIONS.timeoutMs)
  await member.waitForLog(/does not look like a TLS handshake/)
  t.notMatch(member.log(), /client didn't provide a certificate/)
})
