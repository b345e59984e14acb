/** Checks each way in which a client can connect, while the chart's options are turned on one after the other. */
import t from 'tap'
import type { Test } from 'tap'
import { buildWorkload } from '../../tools/soak/workload.ts'
import { until } from '../../support/until.ts'
import { ChartRelease, etcdctl, IMAGE, install, listPods, RESTRICTED_CONTAINER } from './release.ts'

const PLAIN_HTTP = { 'plainHttp': true, 'networkPolicy.clients[0].podSelector.matchLabels.role': 'client' }
const LOGIN = '--user=root:secret'

/** Starts a pod with etcdctl and both client Secrets. Returns a function that runs etcdctl in it. */
async function startApplication (release: ChartRelease): Promise<(args: string) => Promise<string>> {
  const secrets = ['client', 'password-client']
  const spec = {
    terminationGracePeriodSeconds: 0,
    enableServiceLinks: false,
    securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: 'RuntimeDefault' } },
    containers: [{
      name: 'app',
      image: IMAGE,
      // The image has no shell and no `sleep`.
      command: ['etcd', 'gateway', 'start'],
      securityContext: RESTRICTED_CONTAINER,
      volumeMounts: secrets.map(name => ({ name, mountPath: `/${name}` }))
    }],
    volumes: secrets.map(name => ({ name, secret: { secretName: `etcd-${name}` } }))
  }
  const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'app', labels: { role: 'client' } }, spec }
  await release.kubectl('create --filename=-', [], JSON.stringify(pod))
  await release.kubectl('wait pod/app --for=condition=Ready --timeout=3m')
  return async args => release.kubectl(`exec app -- etcdctl --dial-timeout=15s --command-timeout=15s ${args}`)
}

function withCertificate (secret: string, host = 'etcd'): string {
  const files = `--cacert=/${secret}/ca.crt --cert=/${secret}/tls.crt --key=/${secret}/tls.key`
  return `--endpoints=https://${host}:2379 ${files}`
}

/** Sends an anonymous request with as few headers as possible over plain HTTP, and returns the whole response. */
async function postToGateway (release: ChartRelease, path: string, body: object): Promise<string> {
  const json = JSON.stringify(body)
  const request = `POST ${path} HTTP/1.0\r\nContent-Length: ${json.length}\r\n\r\n${json}`
  const address = await release.kubectl('get service etcd --output=jsonpath={.spec.clusterIP}')
  // nc would otherwise close its side at once, which cancels the request.
  return release.kubectl('exec --stdin client -- sh -c', [`(cat; sleep 5) | nc ${address} 2379`], request)
}

async function isHealthy (release: ChartRelease): Promise<boolean> {
  const run = async (command: string): Promise<unknown> =>
    JSON.parse(String(await release.lockkeeper('etcd-0', `${command} --json`)))
  const { findings } = await run('doctor') as { findings: Array<{ code: string }> }
  const status = await run('status') as { failureTolerance: number }
  // This suite has one node.
  return findings.every(({ code }) => code === 'VotersShareNode') && status.failureTolerance === 1
}

buildWorkload()

t.test('a release that gains a name, plain HTTP, and then passwords', async t => {
  const release = await install(t, new ChartRelease())
  await release.kubectl('label pod client role=client')
  const app = await startApplication(release)
  const plain = '--endpoints=http://etcd:2379'

  await t.test('refuses plain HTTP by default', async t => {
    await t.rejects(app(`${plain} put k v`), /deadline exceeded/)
  })

  await t.test('keeps the names of its Service when `etcd-san` is replaced', async t => {
    await release.kubectl('expose service etcd --name=outside')
    await release.lockkeeper('etcd-0', 'settings set etcd-san=outside')
    for (const pod of listPods(3)) await release.lockkeeper(pod, 'member sync')
    const { namespace } = release
    for (const host of ['outside', 'etcd', `etcd.${namespace}.svc`, `etcd.${namespace}.svc.cluster.local`]) {
      t.equal(await app(`${withCertificate('client', host)} put k v`), 'OK\n', host)
    }
  })

  await t.test('serves plain HTTP at the URLs that its members advertise, and still serves TLS', async t => {
    release.values = PLAIN_HTTP
    await release.apply()
    await release.waitUntilWhole()
    const health = await until('all names resolve', async () => app(`${plain} endpoint health --cluster -w json`))
    t.match(JSON.parse(health), listPods(3).map(() => ({ endpoint: /^http:/, health: true })))
    t.match(await postToGateway(release, '/v3/kv/range', { key: btoa('k') }), `"value":"${btoa('v')}"`)
    t.equal(await app(`${withCertificate('client')} put k v`), 'OK\n')
    await t.resolves(until('doctor finds nothing', async () => isHealthy(release)))
  })

  await t.test('accepts a password that it does not need yet', async t => {
    t.equal(await app(`${withCertificate('password-client')} ${LOGIN} put k v`), 'OK\n')
    t.equal(await app(`${plain} ${LOGIN} put k v`), 'OK\n')
  })

  await t.test('stops the rollout at the first pod if the password is missing', async t => {
    release.values = { ...PLAIN_HTTP, rootPasswordSecret: 'root' }
    await release.apply()
    await release.waitForReason('etcd-2', 'PasswordMissing')
    t.equal(await app(`${plain} put k v`), 'OK\n')
  })

  await t.test('then needs the password, except with the certificate of root', async t => {
    await release.kubectl('create secret generic root --from-literal=password=secret')
    // This makes the kubelet refresh the mounted Secret now.
    await release.kubectl('annotate pod etcd-2 refresh=now')
    await release.waitUntilWhole()
    for (const connection of [plain, withCertificate('password-client')]) {
      t.equal(await app(`${connection} ${LOGIN} put k v`), 'OK\n')
      await t.rejects(app(`${connection} put k v`), /user name is empty|permission denied/)
    }
    // Without an Accept header, etcd takes the user from the certificate with which its gateway connects to it.
    t.match(await postToGateway(release, '/v3/kv/range', { key: btoa('k') }), /user name is empty|permission denied/)
    t.equal(await app(`${withCertificate('client')} put k v`), 'OK\n')
  })

  await t.test('restarts a member although the password has since been deleted', async t => {
    await release.kubectl('delete secret/root pod/etcd-1')
    await release.waitUntilWhole()
    t.equal(await app(`--endpoints=http://etcd-1.etcd-peers:2379 ${LOGIN} put k v`), 'OK\n')
    await release.kubectl('create secret generic root --from-literal=password=secret')
  })

  await t.test('replaces a member, and refuses a restore while it has quorum', async t => {
    await release.loseVolumes('etcd-0')
    await release.waitUntilWhole()
    await t.resolves(until('doctor finds nothing', async () => isHealthy(release)))
    await t.rejects(release.lockkeeper('etcd-0', 'restore --yes --json --from-local-data'), /ClusterHasQuorum/)
  })

  t.equal(release.listClusterIds().length, 1)
  t.same(release.checkHistory(), [], 'it has lost no write')
})

t.test('a release with plain HTTP and a password', async t => {
  const release = new ChartRelease()
  const values = { ...PLAIN_HTTP, rootPasswordSecret: 'root' }
  release.values = values
  await release.createNamespace(t)
  await release.kubectl('create secret generic root --from-literal=password=secret')
  const apply = async (): Promise<void> => {
    await release.apply({ replicas: 1 })
    await release.kubectl('rollout status statefulset/etcd --timeout=4m')
  }

  /** The pod's log has the member's starts, but not those of a bootstrap or a restore, which serve no client. */
  async function checkNeverAnonymous (t: Test): Promise<void> {
    t.match(await etcdctl(release, 'etcd-0', 'auth status'), 'Status: true')
    const log = await release.kubectl('logs etcd-0')
    t.match(log, 'ready to serve client requests')
    t.notMatch(log, 'enabled authentication')
  }

  await t.test('has authentication enabled from its first start', async t => {
    await apply()
    await checkNeverAnonymous(t)
  })

  await t.test('and after a restore of data that had none', async t => {
    await release.lockkeeper('etcd-0', 'restore --yes --force --new-ca --from-local-data')
    await checkNeverAnonymous(t)
  })

  await t.test('does not go back to its earlier flags, and so to plain HTTP, if a new one is mistyped', async t => {
    release.values = { ...values, 'plainHttp': false, 'etcdFlags.snapshot-cuont': 5 }
    await release.apply({ replicas: 1 })
    await release.waitForReason('etcd-0', 'EtcdFlagInvalid')
    t.match(await release.kubectl('get events'), /invalid etcd flags: .*snapshot-cuont/)
    const readPlain = async (): Promise<string> =>
      etcdctl(release, 'etcd-0', `--endpoints=http://127.0.0.1:2379 ${LOGIN} get k`)
    await t.rejects(readPlain(), /deadline exceeded/)

    release.values = { ...values, plainHttp: false }
    await apply()
    await t.rejects(readPlain(), /deadline exceeded/, 'nor once it is corrected')
  })
})
