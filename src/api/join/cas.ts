/** The CAs in the response to a join. `decideKeyGrant` decides which of their keys it has. */
import type { FastifyRequest } from 'fastify'
import type { JoinRequest } from '../../admission/rules/types.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import type { ClusterCa } from '../../pki/trust/trust.ts'
import { readKeyAccess, recordKeyDelivery, requireToken } from '../plugins/auth.ts'
import { Problem } from '../plugins/problems.ts'
import { encodeBase64, encodeClusterCa } from '../schemas/encoded-ca.ts'
import type { JoinResponse } from '../schemas/schemas.ts'
import { decideKeyGrant } from '../tokens/key-grant.ts'

/** The CAs for a joiner, with their keys. Each is undefined if the server lacks it, or the joiner does not need it. */
export interface Cas {
  readonly etcd: CertifiedKey | undefined
  readonly cluster: ClusterCa | undefined
}

/**
 * Reads the CAs that the joiner gets if its token stays valid.
 * @throws Problem (503) if the joiner needs the cluster CA, and this server lacks it
 */
export async function readCas (request: FastifyRequest, joiner: JoinRequest): Promise<Cas> {
  const { pki, cluster: { isStandalone } } = request.server.joinServices
  const access = { token: requireToken(request), isExhausted: false }
  const grant = decideKeyGrant(access, { hasMemberSecret: joiner.secretHash !== undefined })
  const etcd = await pki.readEtcdCa()
  const cluster = grant.clusterCa ? await pki.readClusterCa() : undefined
  // Without it, the joiner would run a server that the cluster's tokens do not trust.
  if (grant.clusterCa && cluster === undefined && isStandalone) {
    throw new Problem('CaFilesUnavailable', 'this server lacks one of ca.crt, ca.key, sa.key and sa.pub of the ' +
      'cluster CA. Copy them from pki/cluster on another node')
  }
  return { etcd, cluster }
}

/**
 * Encodes the CAs with the keys that the token grants now, and records that it has given them out.
 * @throws Problem if the token cannot be checked, or the delivery cannot be recorded
 */
export async function deliverCas (
  request: FastifyRequest, joiner: JoinRequest, { etcd, cluster }: Cas
): Promise<Pick<JoinResponse, 'ca' | 'clusterCa'>> {
  const grant = decideKeyGrant(await readKeyAccess(request), { hasMemberSecret: joiner.secretHash !== undefined })
  const cert = etcd === undefined ? null : encodeBase64(etcd.cert)
  const key = grant.etcdCaKey && etcd !== undefined ? encodeBase64(etcd.key) : null
  const clusterCa = grant.clusterCa && cluster !== undefined ? encodeClusterCa(cluster) : undefined
  if (key !== null || clusterCa !== undefined) await recordKeyDelivery(request, joiner.node)
  return { ca: { key, cert, saKey: null, saPub: null }, clusterCa }
}
