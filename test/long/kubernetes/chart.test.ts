/** Checks the chart's names and its validation, on its own and as a subchart. */
import { appendFile, cp } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { parseAllDocuments } from 'yaml'
import { capture } from '../../support/capture.ts'
import { scratchDirectory } from '../../support/scratch.ts'
import { CHART, ChartRelease, IMAGE, run, splitImage } from './release.ts'

const ALL_PODS = '[{"podSelector": {}}]'
const ALL_OPTIONS = [
  '--set=rootPasswordSecret=root,plainHttp=true,monitoring.serviceMonitor=true,monitoring.alerts=true',
  `--set-json=networkPolicy.clients=${ALL_PODS}`
]

interface Manifest {
  readonly kind: string
  readonly metadata: { readonly name: string }
}

/** Returns the rendered objects as `Kind/name`. */
async function render (release: string, chart: string, ...flags: readonly string[]): Promise<string[]> {
  const documents = parseAllDocuments(String(await run('helm', ['template', release, chart, ...flags])))
  const manifests = documents.map(document => document.toJS() as Manifest | null).filter(manifest => manifest !== null)
  return manifests.map(({ kind, metadata }) => `${kind}/${metadata.name}`)
}

/** Creates an application's chart as `helm create` does, with this one as a dependency under each alias. */
async function createParent (t: Test, ...aliases: readonly string[]): Promise<string> {
  const parent = join(scratchDirectory(t), 'app')
  await run('helm', ['create', parent])
  await cp(CHART, join(parent, 'charts/lockkeeper'), { recursive: true })
  const dependencies = aliases
    .map(alias => ({ name: 'lockkeeper', version: '*', alias, condition: `${alias}.enabled` }))
  await appendFile(join(parent, 'Chart.yaml'), `dependencies: ${JSON.stringify(dependencies)}\n`)
  return parent
}

t.test('the chart passes helm lint', async t => {
  for (const flags of [[], ALL_OPTIONS]) await t.resolves(run('helm', ['lint', '--strict', CHART, ...flags]))
})

t.test('the terms that spread the members are added to the given affinity', async t => {
  const affinity = { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: 'rack' }] } }
  const flags = ['--set=nodeSpread=DoNotSchedule', `--set-json=affinity=${JSON.stringify(affinity)}`]
  const manifest = String(await run('helm', ['template', CHART, '--show-only=templates/statefulset.yaml', ...flags]))
  t.match(manifest, /"preferred.*zone".*"required.*"rack".*hostname"/)
})

t.test('the chart rejects bad values before it installs anything', async t => {
  const cases: Record<string, RegExp> = {
    'replica=5': /schema/,
    'etcdFlags.initial-cluster-state=new': /schema/,
    'etcdFlags.log-level=error': /schema/,
    'networkPolicy.clients[0].matchLabels.app=a': /schema/,
    'rootPasswordSecret=root,etcdFlags.log-level=debug': /debug pages/,
    'rootPasswordSecret=root,etcdFlags.enable-pprof=true': /debug pages/,
    'plainHttp=true': /needs networkPolicy.clients/,
    [`fullnameOverride=${'a'.repeat(53)}`]: /has 53 characters/,
    'fullnameOverride=etcd.prod': /not valid for a Service/,
    'fullnameOverride=1st-etcd': /not valid for a Service/
  }
  for (const [values, error] of Object.entries(cases)) {
    await t.rejects(render('etcd', CHART, `--set=${values}`), error, values)
  }
  await t.rejects(render('a'.repeat(42), CHART), /has 53 characters/, 'a long release')
  await t.rejects(render('v1.2', CHART), /not valid for a Service/, 'a release with a dot')
})

t.test('the names follow Helm\'s conventions', async t => {
  const cases = [
    ['db', [], 'db-lockkeeper'],
    ['my-lockkeeper', [], 'my-lockkeeper'],
    ['db', ['--set=nameOverride=etcd'], 'db-etcd'],
    ['db', ['--set=fullnameOverride=etcd'], 'etcd']
  ] as const
  for (const [release, flags, name] of cases) {
    const objects = await render(release, CHART, ...ALL_OPTIONS, ...flags)
    t.ok(objects.includes(`StatefulSet/${name}`), name)
    t.same(objects.filter(object => !object.includes(`/${name}`)), [])
  }
})

t.test('no name of a subchart collides with one of its parent or its sibling', async t => {
  const parent = await createParent(t, 'etcd', 'events')
  for (const release of ['app', 'etcd-app']) {
    const objects = await render(release, parent, '--set=etcd.enabled=true')
    t.ok(objects.includes(`StatefulSet/${release}-etcd`))
    t.equal(new Set(objects).size, objects.length)
  }
  t.notMatch((await render('app', parent, '--set=etcd.enabled=false')).join(), 'app-etcd')
})

t.test('a subchart with the longest name', async t => {
  const parent = await createParent(t, 'etcd')
  const release = new ChartRelease()
  await release.createNamespace(t)
  const name = 'a'.repeat(52)
  const { repository, tag } = splitImage(IMAGE)
  const apply = async (values: string): Promise<string> => release.helm(
    'upgrade', '--install', 'app', parent, '--render-subchart-notes', `--set-string=etcd.image.tag=${tag}`,
    `--set=replicaCount=0,etcd.image.repository=${repository},etcd.resources.requests.cpu=10m,${values}`)
  const naming = `etcd.fullnameOverride=${name}`
  const notes = await apply(naming)

  await t.test('runs, and passes its test', async t => {
    await release.kubectl(`rollout status statefulset/${name} --timeout=4m`)
    t.match(await release.helm('test', 'app', `--filter=name=${name}-test`), 'Succeeded')
  })

  await t.test('cannot be renamed, which would create a second cluster', async t => {
    for (const values of ['etcd.enabled=true', 'etcd.nameOverride=db', `etcd.nameOverride=db,${naming}`]) {
      await t.rejects(apply(values), new RegExp(`Set nameOverride=etcd,fullnameOverride=${name}`), values)
    }
    await t.resolves(apply(`etcd.nameOverride=etcd,${naming}`), 'the remedy works')
  })

  await t.test('prints a command that deletes its own volumes, but not its parent\'s', async t => {
    const labels = { 'app.kubernetes.io/name': 'app', 'app.kubernetes.io/instance': 'app' }
    const spec = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }
    const volume = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name: 'uploads', labels }, spec }
    await release.kubectl('create --filename=-', [], JSON.stringify(volume))
    await release.helm('uninstall', 'app')
    await release.kubectl(capture(/(delete pvc .+)/, notes))
    t.equal(await release.kubectl('get pvc --output=name'), 'persistentvolumeclaim/uploads\n')
  })
})
