/** Fixtures and request helpers for tests that use `createTestApp`. */
import type { FastifyInstance } from 'fastify'
import type { JoinRequestBody, JoinResponse } from '../../../src/api/schemas/schemas.ts'
import { memberIdFromHex } from '../../../src/lib/etcd.ts'
import { markStarted } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { fakePeerUrl } from '../../support/views.ts'

export const MEMBERS_PATH = '/v1beta1/etcd/members'
export const DRY_RUN_PATH = `${MEMBERS_PATH}/dry-run`
export const PAUSE_PATH = '/v1beta1/admission/pause'

/** A well-formed token that is not in the token store. */
export const UNKNOWN_TOKEN = { authorization: 'Bearer abcdef.0123456789abcdef' }

/** Gives a test app a placeholder cluster CA. */
export const WITH_CLUSTER_CA = { readClusterCa: async () => ({ key: 'k', cert: 'c', saKey: 's', saPub: 'p' }) }

/** Returns a deterministic, 32-character member secret for `node`. */
export function fakeSecret (node: string): string {
  return node.repeat(32).slice(0, 32)
}

/** Splits the token in an Authorization header into its ID and secret. */
export function splitToken ({ authorization }: { readonly authorization: string }): { id: string, secret: string } {
  const [id, secret] = authorization.slice('Bearer '.length).split('.')
  return { id: id!, secret: secret! }
}

/** Returns the `app.inject` options for a join request from `node`. */
export function buildJoinRequest (node: string, headers: Record<string, string>, body: Partial<JoinRequestBody> = {}) {
  const payload = { node, peerAddress: fakePeerUrl(node), ...body }
  return { method: 'POST', url: MEMBERS_PATH, headers, payload } as const
}

/** Sends a join request that the server may hold for `waitSeconds`, and returns the response body and status. */
export async function sendJoin (
  app: FastifyInstance,
  node: string,
  headers: Record<string, string>,
  { waitSeconds = 30, ...body }: Partial<JoinRequestBody> & { readonly waitSeconds?: number } = {}
) {
  const response = await app.inject(buildJoinRequest(node, { ...headers, prefer: `wait=${waitSeconds}` }, body))
  return { ...response.json<JoinResponse & { reason?: string }>(), status: response.statusCode }
}

/** Starts an admitted learner and advances the clock until the server has promoted it. */
export async function completeJoin (cluster: FakeCluster, hexMemberId: string, node: string): Promise<void> {
  markStarted(cluster, memberIdFromHex(hexMemberId)!, node)
  while (cluster.members.some(({ isLearner }) => isLearner)) await cluster.clock.advance(100)
  await cluster.clock.advance(1_000)
}
