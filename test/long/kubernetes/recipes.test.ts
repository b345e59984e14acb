/**
 * Runs the recipes in deploy/helm/docs/recipes.md. Besides what release.ts requires, the cluster must be able to run
 * the image KUBERNETES_RCLONE, and this host must reach its node ports.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { get } from 'node:https'
import { join } from 'node:path'
import t from 'tap'
import { parse, parseAllDocuments } from 'yaml'
import { VERSION } from '../../../src/lib/version.ts'
import { buildWorkload } from '../../tools/soak/workload.ts'
import { until } from '../../support/until.ts'
import { admit, EXAMPLES, RCLONE, RecipeRelease, TEST_VALUES } from './guide.ts'
import { CHART, etcdctl, IMAGE, listPods, RECOVERY_TIMEOUT_MS, RESTRICTED_CONTAINER, run } from './release.ts'

/** The image has no shell and no `sleep`. */
const IDLE = { image: IMAGE, command: ['etcd', 'gateway', 'start'] }
const SECRETS = 'secret/etcd-client secret/etcd-password-client secret/etcd-join secret/etcd-metrics'

interface PodOptions {
  readonly image: string
  readonly command: readonly string[]
  readonly labels?: object
  /** The source of a volume that is mounted at /files. */
  readonly files?: object
}

async function startPod (release: RecipeRelease, name: string, options: PodOptions): Promise<void> {
  const { image, command, labels = { run: name }, files = { emptyDir: {} } } = options
  const volumeMounts = [{ name: 'files', mountPath: '/files' }, { name: 'scratch', mountPath: '/scratch' }]
  const spec = {
    terminationGracePeriodSeconds: 0,
    enableServiceLinks: false,
    securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: 'RuntimeDefault' } },
    containers: [{ name, image, command, volumeMounts, securityContext: RESTRICTED_CONTAINER }],
    volumes: [{ name: 'files', ...files }, { name: 'scratch', emptyDir: {} }]
  }
  const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name, labels }, spec }
  await release.kubectl('create --filename=-', [], JSON.stringify(pod))
  await release.kubectl(`wait pod/${name} --for=condition=Ready --timeout=3m`)
}

/** Returns a field of each of several objects. */
async function readEach (release: RecipeRelease, objects: string, field: string): Promise<string[]> {
  const output = await release.kubectl(`get ${objects}`, [`--output=jsonpath={range .items[*]}{${field}}{"\\n"}{end}`])
  return output.split('\n').slice(0, -1)
}

/** Starts a WebDAV server, and writes an rclone.conf that encrypts for it. Returns an rclone command that uses both. */
async function startStore (release: RecipeRelease): Promise<string> {
  const config = `
[store]
type = webdav
url = http://store:8080
[backups]
type = crypt
remote = store:
password = ${'A'.repeat(32)}
`
  await writeFile(join(release.directory, 'rclone.conf'), config)
  const localConfig = config.replace('//store', '//127.0.0.1')
  await release.kubectl('create configmap store', [`--from-literal=rclone.conf=${localConfig}`])
  const command = ['rclone', 'serve', 'webdav', '/scratch', '--addr=:8080']
  await startPod(release, 'store', { image: RCLONE, command, files: { configMap: { name: 'store' } } })
  await release.kubectl('expose pod store --port=8080')
  return `command kubectl --namespace=${release.namespace} exec store -- rclone --config /files/rclone.conf`
}

/** Runs the CronJob once, without retries. Returns the containers that failed, once the Job has. */
async function runFailingBackup (release: RecipeRelease, job: string): Promise<string[]> {
  await release.kubectl('patch cronjob etcd-backup --patch', ['{"spec":{"jobTemplate":{"spec":{"backoffLimit":0}}}}'])
  await release.kubectl(`create job ${job} --from=cronjob/etcd-backup`)
  await release.kubectl(`wait --for=condition=Failed job/${job} --timeout=3m`)
  const failed = (list: string): string => `.status.${list}[?(@.state.terminated.exitCode>0)].name`
  const fields = `${failed('initContainerStatuses')}}{${failed('containerStatuses')}`
  return readEach(release, `pods --selector=job-name=${job}`, fields)
}

t.test('the backup CronJob', async t => {
  const release = await RecipeRelease.create(t)
  const rclone = await startStore(release)
  await release.install(await admit('name: etcd-backup'))
  await etcdctl(release, 'etcd-0', 'put greeting hello')
  await release.follow('backup-cronjob.yaml')
  await release.kubectl('patch cronjob etcd-backup --patch {"spec":{"suspend":true}}')
  const download = `BACKUP=$(${rclone} lsf backups:etcd | tail -n 1)\n`

  await t.test('uploads a file that a pod restores under its own CA', async t => {
    const readCa = async (): Promise<string> =>
      release.kubectl('get secret/etcd-client --output=jsonpath={.data.ca\\.crt}')
    const ca = await readCa()
    await etcdctl(release, 'etcd-0', 'del greeting')
    const backup = await run('bash', ['-c', `${download}${rclone} cat backups:etcd/$BACKUP`])
    await release.lockkeeper('etcd-0', 'restore --yes --force -', backup)
    t.equal(await etcdctl(release, 'etcd-0', 'get greeting --print-value-only'), 'hello')
    await release.helm('test', 'etcd')
    t.equal(await readCa(), ca)
  })

  await t.test('fails if the store refuses the upload', async t => {
    await release.kubectl('patch secret etcd-backup --patch',
      [JSON.stringify({ stringData: { 'rclone.conf': '[backups]\ntype = alias\nremote = /read-only' } })])
    t.same(await runFailingBackup(release, 'no-store'), ['upload'])
  })

  await t.test('fails without an upload if etcd is down', async t => {
    await release.kubectl('scale statefulset/etcd --replicas=0')
    await release.kubectl('wait --for=delete pod/etcd-0 --timeout=3m')
    t.same(await runFailingBackup(release, 'no-etcd'), ['check'])
  })

  await t.test('uploads a file that restores a lost release', async t => {
    const restored = await RecipeRelease.create(t)
    await restored.follow('--new-ca', commands => download + commands.replace('rclone --config rclone.conf', rclone))
    t.equal(await etcdctl(restored, 'etcd-2', 'get greeting --print-value-only'), 'hello')
    await t.resolves(restored.helm('test', 'etcd'))
  })
})

t.test('a release whose volumes are too small', async t => {
  buildWorkload()
  const release = await RecipeRelease.create(t)
  const [className = ''] = (await release.kubectl(
    'get storageclass --output=jsonpath={.items[?(@.allowVolumeExpansion==true)].metadata.name}')).split(' ')
  await release.install({ replicas: 3, storage: { size: '1Gi', className } })
  await release.startClients(t)
  await release.waitUntilWhole()
  const readPods = async (): Promise<string[]> => readEach(release, `pods ${listPods(3).join(' ')}`, '.metadata.uid')
  const readSizes = async (): Promise<string[]> => readEach(release, 'pvc', '.spec.resources.requests.storage')
  const toSize = (size: string) => (commands: string) => commands.replace('32Gi', size)

  await t.test('gets a new volume template without a restart', async t => {
    const pods = await readPods()
    await t.rejects(release.helm('upgrade', 'etcd', CHART, '--reuse-values', '--set=storage.size=3Gi'), /Forbidden/)
    await release.follow('--cascade=orphan', toSize('3Gi'))
    await release.waitUntilWhole()
    t.same(await readPods(), pods)
  })

  const skip = className === '' && 'no storage class allows expansion'
  await t.test('asks for larger volumes', { skip }, async t => {
    await release.follow('patch pvc', toSize('2Gi'))
    t.same(await readSizes(), ['2Gi', '2Gi', '2Gi'])
  })

  await t.test('replaces every volume, and keeps its cluster', async t => {
    await release.follow('pvc/data-$pod')
    await release.waitUntilWhole()
    t.same(await readSizes(), ['3Gi', '3Gi', '3Gi'])
    t.equal(release.listClusterIds().length, 1)
    t.same(release.checkHistory(), [], 'it has lost no write')
  })

  await t.test('keeps the volume of a member that it cannot spare', async t => {
    await release.kubectl('scale statefulset/etcd --replicas=2')
    await release.waitUntilWhole(2)
    const volume = await release.readUid('pvc/data-etcd-1')
    await release.follow('pvc/data-$pod', commands => commands.replace('etcd-2 ', ''))
    t.equal(await release.readUid('pvc/data-etcd-1'), volume)
  })
})

/** Calls etcd's /version from this host, with the files that the guide has saved. Returns the HTTP status. */
async function requestVersion ({ directory }: RecipeRelease, url: string): Promise<number | undefined> {
  const [ca, cert, key] = await Promise.all(['ca.crt', 'tls.crt', 'tls.key'].map(async name =>
    readFile(join(directory, name))))
  return new Promise((resolve, reject) => {
    const options = { ca, cert, key, agent: false, signal: AbortSignal.timeout(15_000) }
    get(`${url}/version`, options, response => { resolve(response.resume().statusCode) }).on('error', reject)
  })
}

t.test('a client elsewhere', async t => {
  const [release, app] = [await RecipeRelease.create(t), await RecipeRelease.create(t)]
  const toApp = (text: string): string => text.replace(/(--namespace |name":")app/, `$1${app.namespace}`)
  await release.kubectl('create secret generic root --from-literal=password=secret')
  const policy = JSON.parse(toApp(JSON.stringify(await admit('namespaceSelector')))) as object
  await release.install({ ...policy, rootPasswordSecret: 'root' })
  await release.helm('test', 'etcd')
  const client = { ...IDLE, labels: { role: 'client' } }
  const put = async (pod: string, flags = ''): Promise<string> =>
    app.kubectl(`exec ${pod} -- etcdctl put k v --dial-timeout=15s${flags}`, [
      `--endpoints=https://etcd.${release.namespace}.svc:2379`,
      '--cacert=/files/ca.crt', '--cert=/files/tls.crt', '--key=/files/tls.key'
    ])

  await t.test('connects from another namespace with a password', async t => {
    await release.follow('apply --server-side', text => toApp(text).replace('etcd-client', 'etcd-password-client'))
    await startPod(app, 'password', { ...client, files: { secret: { secretName: 'etcd-password-client' } } })
    t.equal(await put('password', ' --user=root:secret'), 'OK\n')
    await t.rejects(put('password'), /user name is empty|permission denied/)
  })

  await t.test('connects from another namespace with a copy of the Secret, which the same command renews', async t => {
    const readCertificate = async (owner: RecipeRelease): Promise<string> =>
      owner.kubectl('get secret/etcd-client --output=jsonpath={.data.tls\\.crt}')
    await release.follow('apply --server-side', toApp)
    await release.kubectl('patch secret/etcd-client --patch {"data":null}')
    await until('the certificate is issued again', async () => await readCertificate(release) !== '')
    await release.follow('apply --server-side', toApp)
    t.equal(await readCertificate(app), await readCertificate(release))
    await startPod(app, 'certificate', { ...client, files: { secret: { secretName: 'etcd-client' } } })
    t.equal(await put('certificate'), 'OK\n')
  })

  await t.test('connects from outside once the certificate has the address', async t => {
    await release.kubectl('delete networkpolicy etcd')
    await release.follow('external-service.yaml')
    await release.follow('umask')
    const address = await release.kubectl('get pod/etcd-0 --output=jsonpath={.status.hostIP}')
    const port = await release.kubectl('get service/etcd-external --output=jsonpath={..nodePort}')
    const request = async (): Promise<unknown> => requestVersion(release, `https://${address}:${port}`)
    await until('the client rejects the certificate', async () =>
      request().catch((error: unknown) => /altnames/.test(String(error))).then(result => result === true))
    await release.follow('etcd-san', commands => `ADDRESS=${address}\n${commands.replace(' etcd-1 etcd-2', '')}`)
    t.equal(await request(), 200)
  })
})

interface Application {
  readonly spec: {
    readonly source: {
      readonly targetRevision: string
      readonly helm: { readonly releaseName: string, readonly valuesObject: object }
    }
  }
}

/** Renders the example Application as Argo CD does, with one member and all optional parts of the StatefulSet. */
async function renderApplication (release: RecipeRelease): Promise<string> {
  const example = await readFile(join(release.directory, EXAMPLES, 'argocd-application.yaml'), 'utf8')
  const { targetRevision, helm } = (parse(example) as Application).spec.source
  if (targetRevision !== VERSION) throw new Error(`the example has version ${targetRevision}, not ${VERSION}`)
  const values = { ...helm.valuesObject, ...await admit('name: etcd-backup'), replicas: 1, rootPasswordSecret: 'root' }
  const flags = [`--namespace=${release.namespace}`, '--skip-tests', '--values=-', TEST_VALUES]
  return String(await run('helm', ['template', helm.releaseName, CHART, ...flags], JSON.stringify(values)))
}

for (const apply of ['apply', 'apply --server-side']) {
  t.test(`a release that Argo CD syncs with \`kubectl ${apply}\``, async t => {
    const release = await RecipeRelease.create(t)
    await release.kubectl('create secret generic root --from-literal=password=secret')
    const manifests = await renderApplication(release)
    const withManifests = async (command: string): Promise<string> =>
      release.kubectl(`${command} --filename=-`, [], manifests)
    const waitUntilFilled = async (): Promise<unknown> => until('the pod has filled the Secrets', async () =>
      !(await readEach(release, SECRETS, '.data')).includes(''), RECOVERY_TIMEOUT_MS)
    await withManifests(apply)
    await release.kubectl('rollout status statefulset/etcd --timeout=4m')
    await waitUntilFilled()
    await etcdctl(release, 'etcd-0', 'put greeting hello')

    await t.test('keeps every rendered field', async t => {
      const rendered = parseAllDocuments(manifests).map(document => document.toJS() as unknown).filter(Boolean)
      const { items } = JSON.parse(await withManifests('get --output=json')) as { items: unknown[] }
      t.hasStrict(items, rendered)
    })

    await t.test('is not changed by a second sync', async t => {
      const read = async (): Promise<unknown> => Promise.all([
        readEach(release, SECRETS, '.data'),
        withManifests('get --output=jsonpath={.items[*].metadata.generation}'),
        release.readUid('pod/etcd-0')
      ])
      const before = await read()
      await withManifests(apply)
      t.same(await read(), before)
    })

    await t.test('has a claim that Argo CD does not prune, because it has an owner and no label', async t => {
      const read = async (field: string): Promise<string> =>
        release.kubectl(`get configmap/etcd-claim --output=jsonpath={.metadata.${field}}`)
      t.equal(await read('ownerReferences[*].name'), 'data-etcd-0')
      t.equal(await read('labels'), '')
    })

    for (const replace of apply === 'apply' ? ['replace', 'replace --force'] : []) {
      await t.test(`gets new credentials and keeps its data after \`kubectl ${replace}\``, async t => {
        const [secrets, pod] = [await readEach(release, SECRETS, '.data'), await release.readUid('pod/etcd-0')]
        await withManifests(replace)
        await waitUntilFilled()
        t.same((await readEach(release, SECRETS, '.data')).filter(data => secrets.includes(data)), [])
        t.equal(await release.readUid('pod/etcd-0') !== pod, replace.endsWith('--force'), 'only --force restarts')
        t.equal(await etcdctl(release, 'etcd-0', 'get greeting --print-value-only'), 'hello')
      })
    }
  })
}

/** Reports whether a policy that denies everything to one pod has an effect within 30 s. */
async function enforcesPolicies (release: RecipeRelease): Promise<boolean> {
  const command = ['etcd', '--data-dir=/scratch/etcd', '--listen-client-urls=http://0.0.0.0:2379',
    '--advertise-client-urls=http://canary:2379']
  await startPod(release, 'canary', { image: IMAGE, command })
  const address = await release.kubectl('get pod/canary --output=jsonpath={.status.podIP}')
  await until('the canary responds', async () => canConnect(release, 'unlisted', address))
  const spec = { podSelector: { matchLabels: { run: 'canary' } }, policyTypes: ['Ingress'] }
  const policy = { apiVersion: 'networking.k8s.io/v1', kind: 'NetworkPolicy', metadata: { name: 'canary' }, spec }
  await release.kubectl('create --filename=-', [], JSON.stringify(policy))
  return until('the canary is cut off', async () => !await canConnect(release, 'unlisted', address), 30_000)
    .catch(() => false)
}

async function canConnect (release: RecipeRelease, pod: string, host = 'etcd'): Promise<boolean> {
  return release.kubectl(`exec ${pod} -- etcdctl --endpoints=http://${host}:2379 get k`).then(() => true,
    (error: unknown) => {
      if (!/deadline exceeded/.test(String(error))) throw error
      return false
    })
}

t.test('the NetworkPolicy of a release with plain HTTP', async t => {
  const release = await RecipeRelease.create(t)
  await startPod(release, 'unlisted', IDLE)
  if (!await enforcesPolicies(release)) {
    t.plan(0, 'this cluster does not enforce NetworkPolicies: a pod that denies all ingress was still reachable')
    return
  }
  await startPod(release, 'listed', IDLE)
  const clients = [{ podSelector: { matchLabels: { run: 'listed' } } }]
  await release.install({ replicas: 3, plainHttp: true, networkPolicy: { clients } })

  await t.test('admits only the listed pod, and `helm test`', async t => {
    t.ok(await canConnect(release, 'listed'))
    t.notOk(await canConnect(release, 'unlisted'))
    await t.resolves(release.helm('test', 'etcd'))
  })

  await t.test('lets a replaced member rejoin', async t => {
    await etcdctl(release, 'etcd-0', 'put greeting hello')
    await release.loseVolumes('etcd-0')
    await release.kubectl('rollout status statefulset/etcd --timeout=4m')
    t.equal(await etcdctl(release, 'etcd-0', 'get greeting --print-value-only'), 'hello')
  })
})
