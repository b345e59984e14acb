/** Checks the chart's bootstrap, its commands, its options and its recovery procedures on a real kubelet. */
import { spawn } from 'node:child_process'
import { createPrivateKey, generateKeyPairSync, X509Certificate } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import type { Finding } from '../../../src/api/status/findings.ts'
import { signNotice } from '../../../src/member/fencing/notice.ts'
import { MIN_SERVING_MS } from '../../../src/member/fencing/rules.ts'
import { buildWorkload } from '../../tools/soak/workload.ts'
import { capture } from '../../support/capture.ts'
import { until } from '../../support/until.ts'
import {
  BUSYBOX, ChartRelease, etcdctl, install, listPods, NO_API, RESTRICTED_CONTAINER, StaticRelease, UNSCHEDULABLE
} from './release.ts'
import type { Release } from './release.ts'

const MINUTE_MS = 60_000
const DATA_MOUNT = { name: 'data', mountPath: '/data' }
const RESTORE_SNAPSHOT = 'restore --yes --json --new-ca --assume-lost -'

/** Kills the founder while it stages its data, and as it commits. node.test.ts covers each write to the claim. */
const KILL_FOUNDER = `cd /data
for file in etcd/bootstrap member.json; do
  until [ -e member/volume-id -a -e member/$file ]; do usleep 2000; done
  kill -9 $(ps | awk '/lockkeeper ru[n]|bin.etc[d]/ { print $1 }') && mkdir -p member/killed &&
    touch member/killed/\${file#*/}
done; sleep inf`

async function readSecret (release: Release, name: string): Promise<Record<string, string>> {
  const json = await release.kubectl(`get secret ${name} --output=jsonpath={.data}`)
  const data = JSON.parse(json) as Record<string, string>
  return Object.fromEntries(Object.entries(data).map(([key, value]) => [key, atob(value)]))
}

async function readVolume (release: Release, claimName: string, file: string): Promise<Buffer> {
  const container = { name: 'reader', image: BUSYBOX, command: ['sleep', 'inf'], volumeMounts: [DATA_MOUNT] }
  const spec = { containers: [container], volumes: [{ name: 'data', persistentVolumeClaim: { claimName } }] }
  await release.kubectl(`run reader --image=${BUSYBOX} --overrides`, [JSON.stringify({ spec })])
  await release.kubectl('wait pod/reader --for=condition=Ready --timeout=2m')
  return Buffer.from(await release.kubectl(`exec reader -- base64 /data/${file}`), 'base64')
}

/** Starts a restore that cannot take the claim, and deletes its pod once the data is in place. */
async function interruptRestore (release: Release, pod: string, snapshot: Buffer): Promise<void> {
  const command = `--namespace=${release.namespace} exec --stdin ${pod} -- lockkeeper ${RESTORE_SNAPSHOT}`
  const { stdin, stdout } = spawn('kubectl', command.split(' '))
  stdin.end(snapshot)
  let progress = ''
  stdout.on('data', chunk => { progress += String(chunk) })
  await until('the restore waits for the claim', () => progress.includes('record the new cluster in the claim'))
  await release.deletePods(pod)
}

async function waitForOutage (release: ChartRelease): Promise<void> {
  // The reason depends on which of the surviving server's calls to etcd fails first.
  const reasons = 'NoQuorum|QuorumUnknown|EtcdUnreachable|TokenStoreUnavailable|ServerUnreachable'
  await release.waitForReason('etcd-0', reasons)
  await waitUntilNoPodIsReady(release)
}

async function waitUntilNoPodIsReady (release: Release): Promise<void> {
  await until('no pod is ready', async () =>
    await release.kubectl('get statefulset/etcd --output=jsonpath={.status.readyReplicas}') === '')
}

/** Waits until the pods report that they are fenced, and their members have stopped. */
async function waitUntilFenced (release: ChartRelease, ...pods: readonly string[]): Promise<void> {
  for (const pod of pods) {
    await release.waitForReason(pod, 'ClusterSuperseded')
    await until(`${pod} has stopped its member`, async () =>
      /connection refused/.test(await etcdctl(release, pod, 'get k').catch(String)))
  }
}

/** Keeps the pods from joining any cluster, and so from renaming their data, until the next `apply`. */
async function withholdToken (release: Release): Promise<void> {
  await release.kubectl('delete secret etcd-join')
}

/** Matches the output of a command with `--json` that has failed with this code. */
function errorEvent (code: string): RegExp {
  return new RegExp(`"kind":"error","code":"${code}"`)
}

buildWorkload()

t.test('a founder that is killed during the bootstrap creates one cluster', async t => {
  const release = new ChartRelease()
  await release.createNamespace(t)
  await release.apply({ replicas: 0 })
  const killer = {
    name: 'killer', image: BUSYBOX, command: ['sh', '-c', `trap exit TERM; (${KILL_FOUNDER}) & wait`],
    securityContext: RESTRICTED_CONTAINER, volumeMounts: [DATA_MOUNT]
  }
  const spec = { replicas: 3, template: { spec: { containers: [killer] } } }
  await release.kubectl('patch statefulset/etcd --patch', [JSON.stringify({ spec })])
  await release.startClients(t)
  const clusterId = await release.waitUntilWhole()
  const listKills = async (pod: string): Promise<string> =>
    release.kubectl(`exec ${pod} -c killer -- sh -c`, ['mkdir -p /data/member/killed; ls /data/member/killed'])
  const kills = await Promise.all(listPods(3).map(listKills))
  t.same(kills.join('').split('\n').sort(), ['', 'bootstrap', 'member.json'])
  t.same(release.listClusterIds(), [clusterId])
  t.match(await release.kubectl('get configmap etcd-claim --output=jsonpath={.data}'), clusterId)
})

t.test('a running release', async t => {
  const release = await install(t, new ChartRelease())

  await t.test('passes helm test, and runs the commands through kubectl exec', async t => {
    t.match(await release.helm('test', 'etcd'), 'Succeeded')
    t.match(JSON.parse(String(await release.lockkeeper('etcd-0', 'status --json'))), { failureTolerance: 1 })
    t.has(JSON.parse(String(await release.lockkeeper('etcd-1', 'doctor --json'))), { ok: true })
    await t.resolves(release.lockkeeper('etcd-2', 'defrag'))
  })

  await t.test('has no CA key in its Secrets, and refills them', async t => {
    const before = await readSecret(release, 'etcd-client')
    t.same(Object.keys(before).sort(), ['ca.crt', 'tls.crt', 'tls.key'])
    t.notOk(new X509Certificate(before['ca.crt']!).checkPrivateKey(createPrivateKey(before['tls.key']!)))
    await release.kubectl('patch secret etcd-client --patch', ['{"data": {"tls.crt": null}}'])
    await until('the certificate is reissued', async () => 'tls.crt' in await readSecret(release, 'etcd-client'))
    t.equal((await readSecret(release, 'etcd-client'))['ca.crt'], before['ca.crt'])

    await release.kubectl('delete secret etcd-client')
    await release.kubectl('patch secret etcd-join --patch', ['{"data": {"token": null}}'])
    await until('the token is replaced regardless', async () => 'token' in await readSecret(release, 'etcd-join'))
    await release.apply()
  })

  await t.test('removes a member that was scaled away but could not leave', async t => {
    await release.apply({ replicas: 4 })
    await release.waitUntilWhole(4)
    await release.withPodSpec(NO_API, async () => {
      await release.deletePods('etcd-3')
      await release.apply()
    })
    await release.waitUntilWhole()
    await t.resolves(until('another pod has logged the removal', async () => {
      const logs = await release.kubectl('logs --selector=app.kubernetes.io/instance=etcd --tail=-1')
      return logs.includes('"event":"scaled-down"')
    }))
    await release.kubectl('delete pvc/data-etcd-3')
  })

  await t.test('reports a claim for another cluster that its CA has not signed, and stops no member', async t => {
    const clusterId = await release.waitUntilWhole()
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
    const forged = signNotice(
      { clusterId, supersededBy: 'abc', peerUrl: 'https://other:2380', issuedAt: new Date().toISOString() },
      String(privateKey.export({ type: 'pkcs8', format: 'pem' })))
    const data = { 'claim.json': JSON.stringify({ clusterId: 'abc', notices: [forged] }) }
    await release.kubectl('patch configmap/etcd-claim --patch', [JSON.stringify({ data })])
    for (const restarted of [['etcd-2'], ['etcd-1'], listPods(3)]) {
      await release.deletePods(...restarted)
      for (const pod of listPods(3)) await release.waitForReason(pod, 'ClusterIdMismatch')
      t.equal(await release.waitUntilWhole(), clusterId, `after restarting ${restarted.join(', ')}`)
    }
    t.notMatch(await release.kubectl('get events'), 'ClusterSuperseded')
    const log = await release.kubectl('logs etcd-0')
    t.match(log, /delete configmap etcd-claim.*Two clusters are serving/, 'the safe remedy is first')
    t.notMatch(log, 'delete pvc', 'and none deletes data')

    await release.kubectl('delete configmap/etcd-claim')
    t.has(await until('the claim is recreated', async () => release.readClaim()), { clusterId })
  })

  t.equal(release.listClusterIds().length, 1)
  t.same(release.checkHistory(), [], 'it has lost no write')
})

t.test('a release that has lost two volumes', async t => {
  const release = await install(t, new ChartRelease())
  const restore = async (): Promise<string> =>
    String(await release.lockkeeper('etcd-1', 'restore --yes --json --from-local-data'))
  await etcdctl(release, 'etcd-1', 'put k survived')
  await release.loseVolumes('etcd-0', 'etcd-2')
  await waitForOutage(release)
  await release.waitUntilIdle('etcd-0', 'etcd-2')
  t.match(await release.lockkeeper('etcd-0', 'doctor').then(String, String), 'Recover from lost quorum')

  await t.test('refuses a restore while the pods are silent, although their predecessors were empty', async t => {
    await release.withPodSpec(UNSCHEDULABLE, async () => {
      await release.deletePods('etcd-0', 'etcd-2')
      await until('the pods exist', async () => release.kubectl('get pod etcd-0 etcd-2'))
      const claim = await release.readClaim()
      const refusal = await restore().catch(String)
      t.match(refusal, errorEvent('MembersSilent'))
      t.match(refusal, /etcd-0\..*--assume-lost/)
      t.notMatch(refusal, '--force')
      t.same(await release.readClaim(), claim)
    })
    await release.kubectl('delete pod --ignore-not-found etcd-0 etcd-2')
  })

  await t.test('is restored from the survivor without a flag, once the pods state that they are empty', async t => {
    await release.waitUntilIdle('etcd-0', 'etcd-2')
    t.notMatch(await restore(), /MembersNotFenced|MembersSilent/)
    await release.waitUntilWhole()
    t.equal(await etcdctl(release, 'etcd-0', 'get k --print-value-only'), 'survived')
  })

  t.same(release.checkHistory(), [], 'it has lost no write')
})

t.test('a release with a backup', async t => {
  const release = await install(t, new ChartRelease())
  await etcdctl(release, 'etcd-0', 'put k backed-up')
  const backup = await release.lockkeeper('etcd-0', 'backup -')
  await etcdctl(release, 'etcd-0', 'put k lost')

  await t.test('refuses a restore while it has quorum', async t => {
    await t.rejects(release.lockkeeper('etcd-0', 'restore --yes --json -', backup), errorEvent('ClusterHasQuorum'))
  })

  await t.test('refuses a restore or a drill on an empty pod that cannot reach the others', async t => {
    await release.withPodSpec(release.withoutRouteTo('etcd-1', 'etcd-2'), async () => {
      await release.loseVolumes('etcd-0')
      await release.waitForReason('etcd-0', 'ServerUnreachable')
      await t.rejects(release.lockkeeper('etcd-0', 'restore --yes -', backup), /a pod is ready/)
      await t.rejects(release.lockkeeper('etcd-0', 'restore --yes --no-fence -', backup), /cannot use --no-fence/)
    })
    await release.deletePods('etcd-0')
    await release.waitUntilWhole()
  })

  await t.test('is restored from a backup on an empty pod, and the survivor rejoins', async t => {
    const claimUid = await release.readUid('configmap/etcd-claim')
    // The quorum is lost while etcd-1 waits for admission, which it must then give up.
    await release.lockkeeper('etcd-2', 'pause --yes')
    await release.loseVolumes('etcd-1')
    await release.waitForReason('etcd-1', 'Paused')
    await release.loseVolumes('etcd-0')
    await waitForOutage(release)
    await release.waitUntilIdle('etcd-1')
    t.equal(await release.readUid('configmap/etcd-claim'), claimUid, 'the claim outlives the first volumes')
    await release.lockkeeper('etcd-0', 'restore --yes -', backup)
    await release.waitUntilWhole()
    t.equal(await etcdctl(release, 'etcd-2', 'get k --print-value-only'), 'backed-up')
    t.equal(release.listClusterIds().length, 2, 'only the restore created a cluster')
    t.same(release.checkHistory(), [])
  })
})

t.test('pods that were down during two restores rejoin, instead of reviving their cluster', async t => {
  const release = await install(t, new ChartRelease())
  for (const replicas of [0, 1]) {
    await release.apply({ replicas })
    await release.kubectl(`wait --for=delete pod ${listPods(3).slice(replicas).join(' ')} --timeout=2m`)
  }
  await release.waitForReason('etcd-0', 'NoLeader')
  await t.rejects(release.lockkeeper('etcd-0', 'restore --yes --json --from-local-data'), errorEvent('MembersSilent'))
  await release.lockkeeper('etcd-0', 'restore --yes --assume-lost --from-local-data')
  await release.lockkeeper('etcd-0', 'restore --yes --force --from-local-data')
  const firstIndex = release.operations.length
  await release.apply()
  const clusterId = await release.waitUntilWhole()
  const served = release.operations.slice(firstIndex).flatMap(operation => operation.clusterId ?? [])
  t.same([...new Set(served)], [clusterId])
})

t.test('a release that has lost all volumes does not start over, until it is reinstalled', async t => {
  const release = await install(t, new ChartRelease())
  await release.loseVolumes(...listPods(3))
  // A pod that starts before the claim is garbage collected keeps it, and waits for the old members instead.
  await release.waitForReason('etcd-0', 'PreviousClusterFound|ServerUnreachable')
  await release.waitUntilIdle(...listPods(3))
  await release.kubectl('delete configmap/etcd-claim')
  await release.deletePods(...listPods(3))
  await release.waitUntilIdle(...listPods(3))
  for (const pod of listPods(3)) await release.waitForReason(pod, 'PreviousClusterFound')
  const claimUid = await release.readUid('configmap/etcd-claim')
  const deleteVolumes = capture(/(delete pvc --selector [^`]+)`/, await release.kubectl('logs etcd-0'))
  await release.uninstall()
  await release.kubectl(deleteVolumes)
  await release.apply()
  await t.resolves(release.kubectl('rollout status statefulset/etcd --timeout=4m'))
  t.not(await release.readUid('configmap/etcd-claim'), claimUid, 'the claim was collected with the volumes')
})

t.test('a cluster that a forced restore has fenced', async t => {
  const release = await install(t, new ChartRelease())
  const clusterId = await release.waitUntilWhole()
  await etcdctl(release, 'etcd-0', 'put k backed-up')
  const backup = await release.lockkeeper('etcd-0', 'backup -')
  const readValue = async (pod: string): Promise<string> =>
    until(`${pod} serves`, async () => etcdctl(release, pod, 'get k --print-value-only'))

  async function supersede (): Promise<void> {
    await withholdToken(release)
    await release.lockkeeper('etcd-0', 'restore --yes --force -', backup)
    await waitUntilFenced(release, 'etcd-1', 'etcd-2')
  }

  await t.test('stops for the claim alone, and `unfence --force` in one pod stops its successor instead', async t => {
    await etcdctl(release, 'etcd-1', 'put k latest')
    await release.withPodSpec(release.withoutRouteTo('etcd-1', 'etcd-2'), async () => {
      await release.deletePods('etcd-0')
      // After this long, a member ignores a notice from anywhere but the claim.
      await sleep(MIN_SERVING_MS)
      await supersede()
      t.equal(await readValue('etcd-0'), 'backed-up')
      await release.kubectl('wait pod/etcd-0 --for=condition=Ready --timeout=1m')
      await release.kubectl('wait pod/etcd-1 pod/etcd-2 --for=condition=Ready=false --timeout=1m')
      await t.rejects(release.lockkeeper('etcd-1', 'member unfence'), /refusing to unfence/)

      await release.lockkeeper('etcd-1', 'member unfence --force --yes')
      await waitUntilFenced(release, 'etcd-0')
      t.equal(await readValue('etcd-2'), 'latest')
    })
    await release.apply()
    t.equal(await release.waitUntilWhole(), clusterId)
    t.equal(await readValue('etcd-0'), 'latest')
  })

  await t.test('keeps its data if the successor is lost, and returns after `unfence` in one pod', async t => {
    await etcdctl(release, 'etcd-1', 'put k last-copy')
    await supersede()
    await release.loseVolumes('etcd-0')
    await release.apply()
    await release.deletePods('etcd-1', 'etcd-2')
    await waitUntilFenced(release, 'etcd-1', 'etcd-2')
    await waitUntilNoPodIsReady(release)
    await release.lockkeeper('etcd-2', 'member unfence')
    t.equal(await release.waitUntilWhole(), clusterId)
    t.equal(await readValue('etcd-0'), 'last-copy')
  })

  t.same(release.checkHistory(), [], 'it has lost no write')
})

t.test('a snapshot of another chart is restored, and serves clients that have only a password', async t => {
  const source = new StaticRelease()
  await source.createNamespace(t)
  await source.apply({ replicas: 1 })
  await until('the source serves', async () => etcdctl(source, 'etcd-0', 'put k migrated'))
  await etcdctl(source, 'etcd-0', 'snapshot save /data/snapshot.db')
  await source.uninstall()
  const snapshot = await readVolume(source, 'data-etcd-0', 'snapshot.db')

  const release = new ChartRelease()
  release.values = { bootstrap: false, rootPasswordSecret: 'root' }
  await release.createNamespace(t)
  await release.kubectl('create secret generic root --from-literal=password=correct')
  await release.apply()
  await release.waitForReason('etcd-0', 'BootstrapDisabled')

  await t.test('the snapshot names another release, so the result is a copy', async t => {
    await release.waitUntilIdle(...listPods(3))
    const plan = await release.lockkeeper('etcd-0', 'restore --dry-run --new-ca -', snapshot)
    t.match(String(plan), 'The result is a copy')
  })

  await t.test('an interrupted restore never serves beside a later one, which has another CA', async t => {
    // The restore gets as far as the claim, which it may not change.
    const denyUpdate = [{ op: 'replace', path: '/rules/1/verbs', value: ['get'] }]
    await release.kubectl('patch role/etcd --type=json --patch', [JSON.stringify(denyUpdate)])
    // Otherwise preflight would already fail, because it has the pods renew their statements.
    const data = { 'claim.json': JSON.stringify({ ...await release.readClaim(), idlePods: [] }) }
    await release.kubectl('patch configmap/etcd-claim --patch', [JSON.stringify({ data })])
    await interruptRestore(release, 'etcd-1', snapshot)
    await release.kubectl('delete role/etcd')
    await release.apply()
    await release.waitForReason('etcd-1', 'RestoreIncomplete')
    await withholdToken(release)
    await release.lockkeeper('etcd-0', RESTORE_SNAPSHOT, snapshot)
    await release.kubectl('wait pod/etcd-0 --for=condition=Ready --timeout=3m')
    await release.kubectl('delete configmap/etcd-claim pod/etcd-1')
    await release.waitForReason('etcd-1', 'RestoreIncomplete')
    await until('the claim is recreated', async () => (await release.readClaim())?.state === 'closed')
    await t.rejects(release.lockkeeper('etcd-1', RESTORE_SNAPSHOT, snapshot), errorEvent('ClusterHasQuorum'))
    await t.rejects(release.lockkeeper('etcd-1', `${RESTORE_SNAPSHOT} --force`, snapshot), errorEvent('CannotFence'))
    t.match(await etcdctl(release, 'etcd-1', 'get k').catch(String), 'connection refused')

    await release.apply()
    await t.resolves(release.kubectl('wait pod/etcd-1 --for=condition=Ready --timeout=3m'), 'its pod joins by itself')
  })

  await release.startClients(t)
  await release.waitUntilWhole()
  t.equal(release.listClusterIds().length, 1)

  const read = async (flags: string): Promise<string> => release.kubectl('exec etcd-1 -- etcdctl get k ' +
    '--dial-timeout=30s --command-timeout=30s ' +
    `--print-value-only --endpoints=https://etcd.${release.namespace}.svc:2379${flags}`)
  t.equal(await until('the password works', async () => read(' --user=root:correct')), 'migrated\n')
  await t.rejects(read(' --user=root:wrong'), /authentication failed/)

  await t.test('a changed password takes effect without a restart', async t => {
    await release.kubectl('patch secret root --patch', ['{"stringData": {"password": "changed"}}'])
    // This makes the kubelet refresh the mounted Secret now, instead of within a minute or two.
    await release.kubectl('annotate pod', [...listPods(3), 'refresh=now'])
    await until('the new password works', async () => read(' --user=root:changed'))
    await t.rejects(read(' --user=root:correct'), /authentication failed/)
  })

  // A pod may still be changing the password, and must warn all the same.
  await t.test('authentication is enabled again, with a warning, if someone disables it', async t => {
    await etcdctl(release, 'etcd-0', 'auth disable')
    await until('it is enabled', async () => /Status: true/.test(await etcdctl(release, 'etcd-0', 'auth status')))
    await until('a pod warns', async () => (await release.kubectl('get events')).includes('AuthDisabled'))
    await t.rejects(read(' --user=root:wrong'), /authentication failed/)
  })

  await t.test('the pods and the client Secret outlive their certificates', async t => {
    const readExpiry = async (): Promise<number> =>
      Date.parse(new X509Certificate((await readSecret(release, 'etcd-client'))['tls.crt']!).validTo)
    await release.lockkeeper('etcd-0', 'settings set cert-ttl=1m')
    await until('the Secret has a short certificate', async () => await readExpiry() <= Date.now() + MINUTE_MS)
    const laterMs = await readExpiry() + MINUTE_MS
    await until('it was renewed twice', async () => {
      await sleep(2_000)
      return await readExpiry() > laterMs
    }, 3 * MINUTE_MS)
    // The pods renew at about this moment too. With this lifetime, a renewal is overdue only 5 s after it is due.
    const errors: string[] = []
    await until('doctor passes', async () => {
      const output = await release.lockkeeper('etcd-1', 'doctor --json').then(String, String)
      const { ok, findings } = JSON.parse(output.slice(output.indexOf('{'))) as { ok: boolean, findings: Finding[] }
      errors.push(...findings.filter(({ severity }) => severity === 'error').map(({ message }) => message))
      return ok
    })
    t.same(errors.filter(message => !/certificate .*expires on/.test(message)), [], 'nothing has expired or failed')
    t.equal(await read(' --user=root:changed'), 'migrated\n')
  })
})
