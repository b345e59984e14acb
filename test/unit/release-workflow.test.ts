import t from 'tap'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'

interface Job {
  readonly permissions?: unknown
  readonly uses?: string
  readonly steps?: ReadonlyArray<{ readonly uses?: string, readonly run?: string, readonly with?: { path?: string } }>
}

const text = readFileSync(join(import.meta.dirname, '../../.github/workflows/release.yml'), 'utf8')
const { jobs, ...defaults } = parse(text) as { jobs: Record<string, Job>, permissions: unknown }

const PUBLISH_ACTION = /^actions\/(download-artifact|setup-node|attest-build-provenance)@/
const PUBLISH_COMMANDS = [
  /^npm publish --ignore-scripts .*\.tgz"$/,
  /^gh release create /,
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

t.test('release actions are pinned by commit SHA', async t => {
  const actions = Object.values(jobs).flatMap(({ steps = [] }) => steps.flatMap(({ uses }) => uses ?? []))
  t.same(actions.filter(action => !/@[0-9a-f]{40}$/.test(action)), [])
})
