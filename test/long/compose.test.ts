/**
 * Runs join-api.test.ts through the load balancer. Then follows the instructions at the top of docker-compose.yml, and
 * injects failures. Requires Docker Compose. ETCD_TAG and NODE_TAG override the tags of the base images.
 */
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import * as tar from 'tar-stream'
import type { MembershipStatus } from '../../src/api/schemas/schemas.ts'
import { BALANCER_URL, compose, docker, execInService } from '../support/compose.ts'
import { MEMBERS_PATH, sendRequest } from '../support/server.ts'
import { until } from '../support/until.ts'

const CONTROLLERS = ['controller1', 'controller2']
const ETCD_BINARIES = ['usr/local/bin/etcd', 'usr/local/bin/etcdctl', 'usr/local/bin/etcdutl']
const SHARED_LIBRARY = /^lib(?:64)?\/.+\.so\.\d$/
/** Excludes etcd, whose size depends on ETCD_TAG. The rest takes 132 MB on x64, and 150 MB if Node is not stripped. */
const MAX_SIZE_WITHOUT_ETCD_MB = 140

interface EtcdctlMember {
  readonly name?: string
  readonly isLearner?: boolean
}

async function getViaBalancer (path: string, token: string): Promise<string> {
  return (await sendRequest(`${BALANCER_URL}${path}`, { rejectUnauthorized: false }, token)).text
}

/** Lists the files in an image. Empty files are omitted, because Docker adds some to each container as mount points. */
async function listImageFiles (t: Test, image: string): Promise<Array<{ name: string, sizeBytes: number }>> {
  const container = await docker(['create', image])
  t.teardown(async () => docker(['rm', '--volumes', container]))
  const archive = join(t.testdir(), 'image.tar')
  await docker(['export', `--output=${archive}`, container])
  const files = []
  for await (const entry of createReadStream(archive).pipe(tar.extract())) {
    const { name, size } = entry.header
    if (size > 0) files.push({ name, sizeBytes: size })
    entry.resume()
  }
  return files
}

process.env['TEST_DEPLOYMENT'] = 'compose'
await import('../integration/join-api.test.ts')

t.test('the image holds only the executable, its libraries and etcd', { timeout: 1_200_000 }, async t => {
  await compose(['build', 'lockkeeper1'])
  const files = await listImageFiles(t, 'lockkeeper')
  const names = files.map(({ name }) => name).filter(name => !SHARED_LIBRARY.test(name)).sort()
  t.same(names, ['etc/passwd', ...ETCD_BINARIES, 'usr/local/bin/lockkeeper'], 'no shell, sources or build tools')
  const sizeMb = files.filter(({ name }) => !ETCD_BINARIES.includes(name))
    .reduce((sum, { sizeBytes }) => sum + sizeBytes, 0) / 1e6
  t.ok(sizeMb < MAX_SIZE_WITHOUT_ETCD_MB, `the size without etcd is ${Math.round(sizeMb)} MB`)
})

t.test('grows from three voters to five despite crashes and restarts', { timeout: 1_200_000 }, async t => {
  t.teardown(async () => compose(['down', '--volumes', '--timeout=2']))
  await docker(['compose', 'up', '--detach', '--build', '--wait'])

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
    const isCurrent = ({ members, failureTolerance }: MembershipStatus): boolean => {
      const names = members.map(({ name }) => name).sort()
      return failureTolerance === 2 && names.join() === voterNames.join()
    }
    return /^lockkeeper_failure_tolerance 2$/m.test(metrics) && reports.every(isCurrent)
  })
})
