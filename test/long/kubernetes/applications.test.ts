/**
 * Runs a real kube-apiserver and real Patroni clusters through the upgrades of deploy/helm/docs/clients.md.
 * KUBERNETES_APISERVER overrides the image of kube-apiserver. Patroni publishes none, so its tests need
 * KUBERNETES_PATRONI: an image with Patroni, PostgreSQL and a shell on its PATH, and a user with the ID 65532.
 */
import t from 'tap'
import { ApiServer } from './apiserver.ts'
import { Patroni, PATRONI_IMAGE } from './patroni.ts'
import { ChartRelease, etcdctl } from './release.ts'
import type { Values } from './release.ts'

const NEEDS_PATRONI = { skip: PATRONI_IMAGE === undefined && 'KUBERNETES_PATRONI is not set' }
const LOGIN = { username: 'root', password: 'secret' }

/** Returns Patroni's `etcd3` settings for the certificate in a Secret. */
function withCertificate (secret: string): object {
  const files = { cacert: `/${secret}/ca.crt`, cert: `/${secret}/tls.crt`, key: `/${secret}/tls.key` }
  return { hosts: 'etcd:2379', protocol: 'https', ...files }
}

const RECOMMENDED = { ...withCertificate('etcd-password-client'), use_proxies: true }
const release = new ChartRelease()

async function upgrade (values: Values): Promise<void> {
  release.values = { ...release.values, ...values }
  await release.apply()
  await release.kubectl('rollout status statefulset/etcd --timeout=8m')
}

async function readTerm (): Promise<number> {
  const status = await etcdctl(release, 'etcd-0', 'endpoint status --write-out=json')
  return Number(/"raftTerm":(\d+)/.exec(status)?.[1])
}

t.test('a release whose applications keep running', async t => {
  await release.createNamespace(t)
  await upgrade({})
  const apiServer = new ApiServer(release)
  await apiServer.start(t)
  const [single, oldPrimary, newPrimary, unprepared, plain] = [
    new Patroni(release, 'single-0'), new Patroni(release, 'pair-0'), new Patroni(release, 'pair-1'),
    new Patroni(release, 'unprepared-0'), new Patroni(release, 'plain-0')
  ]

  await t.test('Patroni changes its certificate while paused, and PostgreSQL keeps running', NEEDS_PATRONI, async t => {
    for (const node of [single, oldPrimary, unprepared]) await node.start(withCertificate('etcd-client'), 'primary')
    await single.startWriter()
    await single.patronictl('pause --wait')
    await single.configure(RECOMMENDED)
    await single.restartPatroni()
    await single.patronictl('resume --wait')
    t.ok(await single.isUninterrupted())
  })

  await t.test('Patroni switches over to a replica that has the other certificate', NEEDS_PATRONI, async () => {
    await newPrimary.start(RECOMMENDED, 'replica')
    await oldPrimary.patronictl('switchover --force')
    await newPrimary.waitForRole('primary')
    await release.kubectl('delete pod pair-0')
    await oldPrimary.start(RECOMMENDED, 'replica')
    await newPrimary.startWriter()
  })

  await t.test('Patroni takes a password that it does not need yet, by a reload', NEEDS_PATRONI, async t => {
    for (const node of [single, oldPrimary, newPrimary]) await node.configure({ ...RECOMMENDED, ...LOGIN })
    for (const node of [single, newPrimary]) {
      await node.patronictl('reload --force')
      t.ok(await node.isUninterrupted(), node.name)
    }
  })

  await t.test('kube-apiserver loses no write and no event while passwords are enabled', async t => {
    await release.kubectl(`create secret generic etcd-root --from-literal=password=${LOGIN.password}`)
    const firstTerm = await readTerm()
    const result = await apiServer.writeDuring(async () => upgrade({ rootPasswordSecret: 'etcd-root' }))
    t.match(await etcdctl(release, 'etcd-0', 'auth status'), 'Status: true')
    t.comment(JSON.stringify(result))
    t.same(result.lost, [])
    t.same(result.unwatched, [])
    const transfers = await readTerm() - firstTerm
    t.ok(transfers <= 2, 'leadership moves at most twice')
    // Raft drops a proposal that arrives in the milliseconds of a transfer. The writer has one in flight at a time.
    t.ok(result.failures.length <= transfers, 'no write fails, except in a transfer')
  })

  await t.test('Patroni has stayed primary through that upgrade only if it was prepared', NEEDS_PATRONI, async t => {
    await unprepared.waitForRole('replica')
    t.match(await release.kubectl('logs unprepared-0'), 'CommonName of client sending a request against gateway')
    await release.kubectl('delete pod unprepared-0')
    for (const node of [single, newPrimary]) t.ok(await node.isUninterrupted(), node.name)
  })

  await t.test('Patroni stays primary with TLS while plain HTTP is enabled', NEEDS_PATRONI, async t => {
    await upgrade({ 'plainHttp': true, 'networkPolicy.clients[0].podSelector.matchLabels.role': 'client' })
    for (const node of [single, newPrimary]) t.ok(await node.isUninterrupted(), node.name)
  })

  await t.test('Patroni stays primary with plain HTTP and discovery through a rollout', NEEDS_PATRONI, async t => {
    await release.kubectl('delete pod single-0 pair-0 pair-1 apiserver')
    await plain.start({ hosts: 'etcd:2379', ...LOGIN }, 'primary')
    await plain.startWriter()
    await upgrade({ 'podAnnotations.restarted': 'again' })
    t.ok(await plain.isUninterrupted())
    t.match(await release.kubectl('logs plain-0'), /http:\/\/etcd-\d\.etcd-peers/, 'it has discovered the members')
  })
})
