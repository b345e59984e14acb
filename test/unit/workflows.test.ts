import t from 'tap'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { parse } from 'yaml'
import { PINNED_RELEASE } from '../../src/member/etcd/download.ts'

interface Matrix {
  readonly suite?: readonly string[]
  readonly etcd?: readonly string[]
  readonly include?: ReadonlyArray<{ readonly suite?: string, readonly etcd?: string }>
}

interface Job {
  readonly if?: string
  readonly permissions?: unknown
  readonly needs?: string | readonly string[]
  readonly uses?: string
  readonly strategy?: { readonly matrix: Matrix }
  readonly steps?: ReadonlyArray<{ readonly uses?: string, readonly run?: string, readonly with?: { path?: string } }>
}

const ROOT = join(import.meta.dirname, '..', '..')

function readWorkflow (file: string): { jobs: Record<string, Job>, permissions: unknown, concurrency?: unknown } {
  return parse(readFileSync(join(ROOT, '.github/workflows', file), 'utf8')) as ReturnType<typeof readWorkflow>
}

const { jobs, ...defaults } = readWorkflow('release.yml')
const allJobs = readdirSync(join(ROOT, '.github/workflows')).flatMap(file => Object.values(readWorkflow(file).jobs))
const longSuites = readdirSync(join(ROOT, 'test/long')).filter(name => name !== 'support')
  .map(name => name.replace(/\.test\.ts$/, '')).sort()

const PUBLISH_ACTION = /^actions\/(download-artifact|setup-node|attest-build-provenance)@/
const PUBLISH_COMMANDS = [
  /^npm publish --ignore-scripts .*\.tgz"$/,
  /^gh release create /,
  /^helm (registry login|push) /,
  /^docker (login|load|tag|push|buildx imagetools create) /,
  /^(\w+=\S+|echo \S+|for \w+ in [\w ]+|do|done|)$/
]

function isPrivileged (job: Job): boolean {
  return JSON.stringify(job.permissions ?? {}).includes('write') || /\bsecrets\b/.test(JSON.stringify(job))
}

t.test('release jobs inherit no write permissions or secrets', async t => {
  t.strictSame(defaults.permissions, { contents: 'read' })
  t.notOk(isPrivileged(defaults))
})

t.test('privileged release jobs only download artifacts and publish them', async t => {
  const privileged = Object.entries(jobs).filter(([, job]) => isPrivileged(job))
  t.ok(privileged.length > 0)
  for (const [name, job] of privileged) {
    const steps = job.steps ?? []
    const actions = [job, ...steps].flatMap(({ uses }) => uses ?? [])
    t.same(actions.filter(action => !PUBLISH_ACTION.test(action)), [], `${name}: actions`)
    const commands = steps.flatMap(({ run = '' }) => run.split(/[\n;|&`(]/)).map(command => command.trim())
    t.same(commands.filter(command => !PUBLISH_COMMANDS.some(rule => rule.test(command))), [], `${name}: commands`)
    const downloads = steps.filter(({ uses = '' }) => uses.includes('download-artifact'))
    t.same(downloads.map(step => step.with?.path), ['artifacts'], `${name}: downloads into a subdirectory`)
  }
})

t.test('actions are pinned by commit SHA', async t => {
  const actions = allJobs.flatMap(({ steps = [] }) => steps.flatMap(({ uses }) => uses ?? []))
  t.same(actions.filter(action => !/@[0-9a-f]{40}$/.test(action)), [])
})

t.test('a new run cancels only earlier runs of the same pull request', async t => {
  t.strictSame(readWorkflow('ci.yml').concurrency, {
    'group': 'ci-${{ github.event_name == \'pull_request\' && github.ref || github.run_id }}',
    'cancel-in-progress': true
  })
})

/** Lists the arguments with which the jobs run `npm run test:long`. */
function listLongRuns (candidates: readonly Job[]): string[] {
  return candidates
    .filter(({ steps = [] }) => steps.some(({ run = '' }) => run.includes('npm run test:long ${{ matrix.suite }}')))
    .flatMap(({ strategy }) => strategy?.matrix ?? [])
    .flatMap(({ suite = [], include = [] }) => [...suite, ...include.flatMap(entry => entry.suite ?? [])])
}

function isSingleFile (run: string): boolean {
  return run.includes('/')
}

function listLongSuites (candidates: readonly Job[]): string[] {
  return listLongRuns(candidates).filter(run => !isSingleFile(run)).sort()
}

/** Lists the jobs that must have passed before a release job starts, including those of the workflows it calls. */
function listPrerequisites ({ needs = [] }: Job): Job[] {
  return [needs].flat().map(name => jobs[name]!).flatMap(job => {
    const called = job.uses === undefined ? [] : Object.values(readWorkflow(basename(job.uses)).jobs)
    return [job, ...called, ...listPrerequisites(job)]
  })
}

t.test('each long suite runs in exactly one workflow', async t => {
  t.same(listLongSuites(allJobs), longSuites)
})

t.test('each single file that a workflow runs exists', async t => {
  const files = listLongRuns(allJobs).filter(isSingleFile).map(run => `test/long/${run}.test.ts`)
  t.ok(files.length > 0)
  t.same(files.filter(file => !existsSync(join(ROOT, file))), [])
})

t.test('nothing is published before every long suite has passed', async t => {
  for (const [name, job] of Object.entries(jobs).filter(([, job]) => isPrivileged(job))) {
    t.same([...new Set(listLongSuites(listPrerequisites(job)))], longSuites, name)
  }
})

t.test('a manual run builds, and publishes nothing', async t => {
  const needsTag = (job: Job): boolean =>
    [job, ...listPrerequisites(job)].some(each => each.if === 'github.event_name == \'push\'')
  for (const [name, job] of Object.entries(jobs)) t.equal(needsTag(job), isPrivileged(job), name)
})

t.test('a failure to publish to npm withholds nothing else', async t => {
  const publishesToNpm = ({ steps = [] }: Job): boolean => steps.some(({ run = '' }) => run.includes('npm publish'))
  const [npmJob, ...others] = Object.values(jobs).filter(publishesToNpm)
  t.same(others, [])
  t.equal(npmJob?.steps?.filter(({ run }) => run !== undefined).length, 1)
  t.notOk(Object.values(jobs).flatMap(listPrerequisites).some(publishesToNpm))
})

t.test('the table in CONTRIBUTING.md lists each long suite', async t => {
  const table = /^\| Suite \|.*\n(?:\|.*\n)+/m.exec(readFileSync(join(ROOT, 'CONTRIBUTING.md'), 'utf8'))?.[0] ?? ''
  const firstColumn = table.match(/^\|[^|]*/gm)?.join() ?? ''
  t.same([...firstColumn.matchAll(/`([^`]+)`/g)].map(([, name]) => name).sort(), longSuites)
})

t.test('the image and Docker Compose default to the etcd that CI tests on every Node version', async t => {
  const tested = readWorkflow('ci.yml').jobs['test']?.strategy?.matrix.etcd ?? []
  for (const file of ['Dockerfile', 'docker-compose.yml']) {
    const versions = readFileSync(join(ROOT, file), 'utf8').match(/(?<=ETCD_TAG(?:=|:-)v)[\d.]+/g) ?? []
    t.same([...new Set(versions)], tested, file)
  }
})

t.test('CI tests the etcd that the installer and `npm start` download', async t => {
  const { etcd = [], include = [] } = readWorkflow('ci.yml').jobs['test']?.strategy?.matrix ?? {}
  t.ok([...etcd, ...include.map(entry => entry.etcd)].includes(PINNED_RELEASE.version))
})

t.test('Docker Compose builds its own image once, and never pulls it', async t => {
  interface Service { readonly image: string, readonly build?: object, readonly pull_policy?: string }
  const text = readFileSync(join(ROOT, 'docker-compose.yml'), 'utf8')
  const services = Object.values((parse(text, { merge: true }) as { services: Record<string, Service> }).services)
  const [builder, ...otherBuilders] = services.filter(({ build }) => build !== undefined)
  t.same(otherBuilders, [])
  const policies = services.filter(({ image }) => image === builder?.image).map(service => service.pull_policy)
  t.same([...new Set(policies)], ['never'])
})
