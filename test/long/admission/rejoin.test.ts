/** Tests replacing one of three voters from its own host and from elsewhere. Requires root, iproute2 and curl. */
import t from 'tap'
import type { JoinResponse } from '../../../src/api/schemas/schemas.ts'
import { issueCertificate } from '../../../src/pki/certificates.ts'
import { writePair } from '../../../src/pki/files.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createHosts } from '../../support/hosts.ts'
import type { Host } from '../../support/hosts.ts'
import { MEMBERS_PATH } from '../../support/server.ts'
import type { Command, StatusOutput } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const REJOIN_TARGET_MS = 45_000

interface Testbed {
  readonly hosts: readonly [Host, Host, Host]
  readonly server: Command
  readonly token: string
  /** Requests the third host's name and peer URL as k0s would, and returns the response body. */
  readonly requestFrom: (host: Host, waitSeconds: number, fields?: object) => Promise<string>
}

/** Creates three hosts, of which the first two are voters. */
async function createTestbed (t: Teardown): Promise<Testbed> {
  const [first, second, third] = await createHosts(t, 3) as [Host, Host, Host]
  await first.mustRun('init')
  const server = first.start(['run'])
  await server.waitForLog({ event: 'ready' })
  const token = await first.mustRun('token', 'create', '--no-ca-keys')
  const bearer = await first.mustRun('token', 'create', '--with-ca-keys', '--format', 'bearer')
  await second.startJoiner([token]).waitForEvent('voter')
  const requestFrom: Testbed['requestFrom'] = async (host, waitSeconds, fields) => host.exec([
    'curl', '--silent', '--insecure', '--noproxy', '*', `https://${first.address}:9443${MEMBERS_PATH}`,
    '--header', `Authorization: Bearer ${bearer}`, '--header', `Prefer: wait=${waitSeconds}`,
    '--data', JSON.stringify({ node: third.name, peerAddress: `https://${third.address}:2380`, ...fields })
  ])
  return { hosts: [first, second, third], server, token, requestFrom }
}

/** Starts etcd from a join response as k0s does, serving clients on loopback only. Returns a function that stops it. */
async function startK0sEtcd (t: Teardown, host: Host, response: JoinResponse): Promise<() => Promise<void>> {
  const { name, address, varLibDir: dir } = host
  const ca = { cert: atob(response.ca.cert ?? ''), key: atob(response.ca.key ?? '') }
  const peer = await issueCertificate(ca, { commonName: name, names: [address], usages: ['server', 'client'] })
  await writePair({ cert: `${dir}/ca.crt`, key: `${dir}/ca.key` }, ca)
  await writePair({ cert: `${dir}/peer.crt`, key: `${dir}/peer.key` }, peer)
  const controller = new AbortController()
  const exited = host.exec([
    await findTestEtcd(), `--name=${name}`, `--data-dir=${dir}/etcd`, '--log-level=error',
    `--listen-peer-urls=https://${address}:2380`, `--initial-advertise-peer-urls=https://${address}:2380`,
    `--initial-cluster=${response.initialCluster.join()}`, '--initial-cluster-state=existing',
    `--peer-trusted-ca-file=${dir}/ca.crt`, `--peer-cert-file=${dir}/peer.crt`, `--peer-key-file=${dir}/peer.key`
  ], controller.signal).catch((error: unknown) => { if (!controller.signal.aborted) throw error })
  const stop = async (): Promise<void> => {
    controller.abort()
    await exited
  }
  t.teardown(stop)
  return stop
}

t.test('a host with an empty disk rejoins within 45 s', async t => {
  const { hosts: [first, , third], server, token } = await createTestbed(t)
  const original = third.startJoiner([token])
  await original.waitForEvent('voter')
  await original.stop()
  const stoppedAtMs = performance.now()
  const reinstalled = third.startJoiner([token, '--data-dir', '/var/lib/empty'])
  t.match(await reinstalled.waitForEvent('voter'), { members: 3 })
  t.ok(performance.now() - stoppedAtMs < REJOIN_TARGET_MS)
  await server.waitForLog({ step: 'replaced' }, /verified by challenge/)
  t.notMatch(await first.mustRun('status'), /Waiting/)
})

t.test('another host waits for --replace-after, and the stopped voter can restart', async t => {
  const { hosts: [first, second, third], server, token, requestFrom } = await createTestbed(t)
  const original = third.startJoiner([token])
  await original.waitForEvent('voter')
  await original.stop()
  t.match(await requestFrom(second, 25, { challenge: '0123456789abcdef' }), /ReplacementDelayed.* in 4m\d+s/)
  t.match(await first.mustRun('status'), /Waiting: host-3, to replace member \w+ in 4m\d+s/)
  await third.startJoiner([token]).waitForEvent('voter')
  t.same(server.logs({ step: 'replaced' }), [])
})

t.test('a k0s request replaces a voter only from its address, and only if its port refuses connections', async t => {
  const { hosts: [first, second, third], server, requestFrom } = await createTestbed(t)
  const stopEtcd = await startK0sEtcd(t, third, JSON.parse(await requestFrom(third, 25)) as JoinResponse)
  await server.waitForLog({ step: 'promoted', node: third.name })
  await third.blockPort(first, 2380)
  await until('the voter is unreachable', async () => {
    const { admission } = JSON.parse(await first.mustRun('status', '--json')) as StatusOutput
    return admission.findings.some(({ code }) => code === 'MemberUnreachable')
  })
  t.match(await requestFrom(third, 30), /ReplacementDelayed.*--replace-after/, 'while it is partitioned')
  await stopEtcd()
  await third.unblockAll()
  t.match(await requestFrom(second, 2), /ReplacementDelayed.*--replace-after/, 'from another host')
  t.same(server.logs({ step: 'replaced' }), [])
  t.match(await requestFrom(third, 25), /initialCluster/)
  await server.waitForLog({ step: 'replaced' }, /verified by source-address/)
})
