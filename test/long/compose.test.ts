/** Follows the instructions at the top of docker-compose.yml and injects failures. Requires Docker Compose. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import t from 'tap'
import type { MembershipStatus } from '../../src/api/schemas.ts'
import { MEMBERS_PATH, sendRequest } from '../support/server.ts'
import { until } from '../support/until.ts'

const CONTROLLERS = ['controller1', 'controller2']

interface EtcdctlMember {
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

async function execInService (service: string, ...command: readonly string[]): Promise<string> {
  return compose(['exec', '--no-TTY', service, ...command])
}

async function getViaBalancer (path: string, token: string): Promise<string> {
  return (await sendRequest(`https://127.0.0.1:9443${path}`, { rejectUnauthorized: false }, token)).text
}

/** Selects image tags that are available locally, because Docker may have no registry access. */
async function preferLocalImages (): Promise<void> {
  for (const [image, variable] of [['quay.io/coreos/etcd', 'ETCD_TAG'], ['node', 'NODE_TAG']] as const) {
    const [tag = ''] = (await docker(['images', image, '--format={{.Tag}}'])).split('\n')
    if (tag !== '') process.env[variable] = tag
  }
}

t.test('grows from three voters to five despite crashes and restarts', { timeout: 1_200_000 }, async t => {
  t.teardown(async () => compose(['down', '--volumes', '--timeout=2']))
  await preferLocalImages()
  await docker(['compose', 'up', '--detach', '--build', '--wait'])
  const size = Number(await docker(['image', 'inspect', 'lockkeeper', '--format={{.Size}}']))
  t.ok(size < 150_000_000, `the image size is ${Math.round(size / 1e6)} MB`)

  const token = await execInService('lockkeeper1', 'lockkeeper', 'token', 'create')
  await Promise.all([
    compose(['up', '--detach', '--no-recreate', ...CONTROLLERS], { LOCKKEEPER_TOKEN: token }),
    compose(['kill', 'lockkeeper1', 'etcd2'])
  ])
  await compose(['start', 'etcd2'])
  const listVoterNames = async (): Promise<string[]> => {
    const list = await execInService('etcd1', 'etcdctl', 'member', 'list', '--write-out=json')
    const { members } = JSON.parse(list) as { members: EtcdctlMember[] }
    return members.flatMap(({ name, isLearner }) => name === undefined || isLearner === true ? [] : [name]).sort()
  }
  const voterNames = await until('the cluster has five voters', async () => {
    const names = await listVoterNames()
    return names.length === 5 && names
  }).catch(async (error: unknown) => {
    t.comment(await execInService('lockkeeper2', 'lockkeeper', 'status'), await compose(['logs', '--tail=40']))
    throw error
  })

  // Restart in a different order, so that the containers swap IP addresses.
  await compose(['stop'])
  await compose(['start', ...CONTROLLERS])
  await compose(['start'])
  const viewerToken = await execInService('lockkeeper2', 'lockkeeper', 'token', 'create', '--role=viewer')
  await until('status, the API and the metrics all report a failure tolerance of 2', async () => {
    const [status, api, metrics] = await Promise.all([
      execInService('lockkeeper1', 'lockkeeper', 'status', '--json'),
      getViaBalancer(MEMBERS_PATH, viewerToken),
      getViaBalancer('/metrics', viewerToken)
    ])
    const reports = [status, api].map(json => JSON.parse(json) as MembershipStatus)
    t.same(await listVoterNames(), voterNames)
    return /^lockkeeper_failure_tolerance 2$/m.test(metrics) && reports.every(({ members, failureTolerance }) =>
      failureTolerance === 2 && members.map(({ name }) => name).sort().join() === voterNames.join())
  })
})
