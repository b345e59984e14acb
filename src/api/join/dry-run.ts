import type { FastifyRequest } from 'fastify'
import type { JoinRequest } from '../../admission/rules/types.ts'
import { filterSettings } from '../../config/settings.ts'
import { hexId } from '../../lib/etcd.ts'
import { urlHost } from '../../lib/net.ts'
import { requireToken } from '../plugins/auth.ts'
import { encodeJoinStatus, Problem } from '../plugins/problems.ts'
import type { DryRunResponse } from '../schemas/schemas.ts'

/** Returns the verdict and the data for the preflight checks, without adding a member. */
export async function handleDryRun (joiner: JoinRequest, request: FastifyRequest): Promise<DryRunResponse> {
  const { admission: { gatekeeper, views }, cluster, pki } = request.server.joinServices
  const token = requireToken(request)
  const { verdict, isAuthoritative, retryAfterSeconds, joinStatus, peerUrls, etcd } = await gatekeeper.dryRun(joiner)
  if (verdict.kind === 'refuse') throw new Problem(verdict.reason, verdict.detail, { joinStatus })
  // Without quorum the cluster's settings are unknown, and the joiner's compatibility checks would pass vacuously.
  if (verdict.kind === 'wait' && !isAuthoritative) {
    throw new Problem(verdict.reason, verdict.detail, { retryAfterSeconds, joinStatus })
  }
  // A joiner either presents its member secret to have a certificate signed, or signs one with the CA key.
  const mayUseCa = joiner.secretHash !== undefined || token.caKeys
  const ca = mayUseCa ? await pki.readEtcdCa() : undefined
  const view = views.latest()
  return {
    verdict: verdict.kind,
    ...verdict.kind === 'wait' && { reason: verdict.reason, detail: verdict.detail, retryAfter: retryAfterSeconds },
    ...encodeJoinStatus(joinStatus),
    memberIds: view?.stale === false ? view.members.map(({ id }) => hexId(id)) : undefined,
    reachableMembers: peerUrls.map(peerURLs => ({ peerURLs })),
    etcd: { ...etcd, ...await cluster.completeEtcdSettings?.(etcd, view) },
    ...await cluster.readAccess?.(view),
    standalone: cluster.isStandalone,
    settings: filterSettings(view?.settings ?? {}),
    servers: cluster.serverUrls(),
    caKeys: token.caKeys,
    canObtainCertificate: ca !== undefined,
    certificateError: ca && await pki.checkIssuer(ca, view, urlHost(joiner.peerAddress))
  }
}
