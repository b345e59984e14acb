/** The routes, each beside the gRPC call that does the same in etcd. */
import fastify from 'fastify'
import { RECORDS_PREFIX } from '../../../../src/admission/state/records.ts'
import type { CreateTokenResponse, MembershipStatus } from '../../../../src/api/schemas/schemas.ts'
import { TOKENS_PREFIX } from '../../../../src/api/tokens/record.ts'
import { KEY_PREFIX } from '../../../../src/etcd/client/txn-codec.ts'
import { joinApi } from '../../../../src/fastify.ts'
import { FENCES_PATH } from '../../../../src/member/fencing/client.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { MEMBERS_PATH } from '../../../support/server.ts'
import { withTeardown } from '../benchmark.ts'
import { compare, compareInSeries } from './compare.ts'
import type { Baseline, Comparison, Job } from './compare.ts'
import { createBearer } from './subject.ts'
import type { ApiRequest, Subject } from './subject.ts'

const REPEATS = 15
/** Two series stay within the rate limit for creating tokens. */
const SERIES_LENGTH = 50

const TOKENS_PATH = '/v1beta1/tokens'
const PAUSE_PATH = '/v1beta1/admission/pause'
const PLAIN_PATHS = [
  '/livez', '/readyz', '/', '/docs', '/openapi.json', '/metrics', FENCES_PATH, '/v1beta1/admission', MEMBERS_PATH
]

export async function timeRoutes (subject: Subject): Promise<Comparison[]> {
  const admin = await createBearer(subject, '--role=admin')
  return [
    ...await timeReads(subject, admin),
    ...await timeTokens(subject, admin, ''),
    ...await timeTokens(subject, await createBearer(subject, '--role=admin', '--with-ca-keys'), ' with the CA keys'),
    ...await timeAdmission(subject, admin),
    ...await timePlugin(subject, admin)
  ]
}

/** Returns the baseline of the routes that report on the members. */
export function memberListCall ({ etcd }: Subject): Baseline {
  return { name: 'MemberList', run: async () => etcd.list() }
}

function putCall ({ etcd }: Subject): Baseline {
  return { name: 'Put', run: async () => etcd.client.put('k').value('v').exec() }
}

function rangeCall ({ etcd }: Subject, prefix: string): Baseline {
  return { name: 'Range', run: async () => etcd.client.getAll().prefix(KEY_PREFIX + prefix).exec() }
}

function route (subject: Subject, request: ApiRequest, baseline: Baseline): Job {
  const { method = 'GET', path } = request
  return { name: `${method} ${path}`, run: async () => subject.request(request), baselines: [baseline] }
}

async function timeReads (subject: Subject, token: string): Promise<Comparison[]> {
  const get = (path: string, baseline = memberListCall(subject)): Job => route(subject, { path, token }, baseline)
  const { members } = JSON.parse(await subject.request({ path: MEMBERS_PATH, token })) as MembershipStatus
  return compare(REPEATS, [
    ...PLAIN_PATHS.map(path => get(path)),
    { ...get(`${MEMBERS_PATH}/${members[0]!.id}`), name: `GET ${MEMBERS_PATH}/ID` },
    get('/v1beta1/admission/history', rangeCall(subject, RECORDS_PREFIX)),
    get(TOKENS_PATH, rangeCall(subject, TOKENS_PREFIX))
  ])
}

/** Creates tokens one after another, and then revokes them. They grant the CA keys if `token` does. */
async function timeTokens (subject: Subject, token: string, suffix: string): Promise<Comparison[]> {
  const ids: string[] = []
  async function create (): Promise<void> {
    const text = await subject.request({ method: 'POST', path: TOKENS_PATH, token, body: {}, statuses: [201] })
    ids.push((JSON.parse(text) as CreateTokenResponse).id)
  }
  const revoke = async (index: number): Promise<string> =>
    subject.request({ method: 'DELETE', path: `${TOKENS_PATH}/${ids[index]!}`, token, statuses: [204] })
  const put = putCall(subject)
  return [
    await compareInSeries(SERIES_LENGTH, { name: `POST ${TOKENS_PATH}${suffix}, in a row`, run: create }, put),
    await compareInSeries(SERIES_LENGTH, { name: `DELETE ${TOKENS_PATH}/ID${suffix}, in a row`, run: revoke }, put)
  ]
}

async function timeAdmission (subject: Subject, admin: string): Promise<Comparison[]> {
  const token = await createBearer(subject)
  const body = { node: 'never-starts', peerAddress: await freeUrl('https') }
  // Within one second, etcd would give the same URL the ID of the member that was just removed.
  const otherPeerUrl = await freeUrl('https')
  const memberList = memberListCall(subject)
  async function addAndRemove (): Promise<void> {
    const text = await subject.request({ method: 'POST', path: MEMBERS_PATH, token, body })
    const { memberId } = JSON.parse(text) as { memberId: string }
    await subject.request({ method: 'DELETE', path: `${MEMBERS_PATH}/${memberId}`, token: admin, statuses: [204] })
  }
  async function addAndRemoveDirectly (): Promise<void> {
    const { id } = await subject.etcd.addLearner(otherPeerUrl)
    await subject.etcd.remove(id)
  }
  return [
    ...await compare(REPEATS, [
      route(subject, { path: '/v1beta1/ca', token }, memberList),
      route(subject, { method: 'POST', path: `${MEMBERS_PATH}/dry-run`, token, body }, memberList),
      route(subject, { method: 'PUT', path: PAUSE_PATH, token: admin, body: {} }, putCall(subject)),
      route(subject, { method: 'DELETE', path: PAUSE_PATH, token: admin, statuses: [204] }, putCall(subject))
    ]),
    ...await compare(1, [{
      name: `POST ${MEMBERS_PATH}, then DELETE`,
      run: addAndRemove,
      baselines: [{ name: 'MemberAdd, MemberRemove', run: addAndRemoveDirectly }]
    }])
  ]
}

/** The application runs in this process, and so without TLS. */
async function timePlugin (subject: Subject, token: string): Promise<Comparison[]> {
  return withTeardown(async scope => {
    const app = fastify()
    scope.teardown(async () => app.close())
    await app.register(joinApi, { etcd: { endpoints: [subject.clientUrl], ...subject.tls } })
    const url = await app.listen({ host: '127.0.0.1', port: 0 })
    async function run (): Promise<void> {
      const response = await fetch(url + MEMBERS_PATH, { headers: { authorization: `Bearer ${token}` } })
      const text = await response.text()
      if (!response.ok) throw new Error(`the plugin returned ${response.status}: ${text}`)
    }
    return compare(REPEATS, [{ name: `GET ${MEMBERS_PATH}, in the plugin`, run, baselines: [memberListCall(subject)] }])
  })
}
