/** docker-compose.yml as its first lines say, with failures on the way. Needs Docker with compose. */
import t from 'tap'
import { execFile } from 'node:child_process'
import https from 'node:https'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { until } from '../support/until.ts'

interface Member {
  readonly name?: string
  readonly isLearner?: boolean
}

async function docker (args: readonly string[], env: Readonly<Record<string, string>> = {}): Promise<string> {
  const options = { env: { ...process.env, ...env }, maxBuffer: 64 * 1024 * 1024 }
  return (await promisify(execFile)('docker', args, options)).stdout.trim()
}

async function compose (args: readonly string[], env?: Readonly<Record<string, string>>): Promise<string> {
  return docker(['compose', '--profile=join', ...args], env)
}

async function runIn (service: string, ...command: readonly string[]): Promise<string> {
  return compose(['exec', '--no-TTY', service, ...command])
}

/** Asks through the balancer. */
async function ask (path: string, token: string): Promise<string> {
  const headers = { authorization: `Bearer ${token}` }
  return await new Promise((resolve, reject) => {
    https.get(`https://127.0.0.1:9443${path}`, { headers, rejectUnauthorized: false, agent: false }, response => {
      resolve(text(response))
    }).on('error', reject)
  })
}

/** Uses images that are there already: Docker may have no access to the registry. */
async function useImages (): Promise<void> {
  for (const [image, variable] of [['quay.io/coreos/etcd', 'ETCD_TAG'], ['node', 'NODE_TAG']] as const) {
    const [tag = ''] = (await docker(['images', image, '--format={{.Tag}}'])).split('\n')
    if (tag !== '') process.env[variable] = tag
  }
}

t.test('a cluster grows from three to five, whatever fails and restarts', { timeout: 1_200_000 }, async t => {
  t.teardown(async () => compose(['down', '--volumes', '--timeout=2']))
  await useImages()
  await docker(['compose', 'up', '--detach', '--build', '--wait'])
  const size = Number(await docker(['image', 'inspect', 'lockkeeper', '--format={{.Size}}']))
  t.ok(size < 150_000_000, `the image has ${Math.round(size / 1e6)} MB`)

  const token = await runIn('lockkeeper1', 'lockkeeper', 'token', 'create')
  await Promise.all([
    compose(['up', '--detach', '--no-recreate', '--scale=controller=2', 'controller'], { LOCKKEEPER_TOKEN: token }),
    compose(['kill', 'lockkeeper1', 'etcd2'])
  ])
  await compose(['start', 'etcd2'])
  const voters = async (): Promise<string[]> => {
    const list = await runIn('etcd1', 'etcdctl', 'member', 'list', '--write-out=json')
    const { members } = JSON.parse(list) as { members: Member[] }
    return members.flatMap(({ name, isLearner }) => name === undefined || isLearner === true ? [] : [name]).sort()
  }
  const five = await until('there are five voters', async () => {
    const names = await voters()
    return names.length === 5 && names
  }).catch(async (error: unknown) => {
    t.comment(await runIn('lockkeeper2', 'lockkeeper', 'status'), await compose(['logs', '--tail=40']))
    throw error
  })

  // The containers get each other's addresses.
  await compose(['stop'])
  await compose(['start', 'controller'])
  await compose(['start'])
  const viewer = await runIn('lockkeeper2', 'lockkeeper', 'token', 'create', '--role=viewer')
  await until('everybody says that two of the five may fail', async () => {
    const [status, api, metrics] = await Promise.all([
      runIn('lockkeeper1', 'lockkeeper', 'status', '--json'),
      ask('/v1beta1/etcd/members', viewer),
      ask('/metrics', viewer)
    ])
    const [seen, told] = [status, api].map(json => JSON.parse(json) as { members: Member[], failureTolerance: number })
    t.same(await voters(), five)
    return seen?.failureTolerance === 2 && told?.failureTolerance === 2 && /^lockkeeper_failure_tolerance 2$/m.test(metrics) &&
      [seen, told].every(({ members }) => members.map(({ name }) => name).sort().join() === five.join())
  })
})
