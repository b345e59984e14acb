/** POST /v1beta1/certificates: signs member certificates, so that members do not need the etcd CA key. */
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { approveNames } from '../src/admission/certificate-names.ts'
import { requireToken } from '../src/api/plugins/auth.ts'
import { Problem } from '../src/api/plugins/problems.ts'
import { SIGNING_LIMIT } from '../src/api/plugins/rate-limit.ts'
import { CERTIFICATE_EXAMPLES } from '../src/api/schemas/examples.ts'
import { CertificateRequestBody, CertificateResponse } from '../src/api/schemas/schemas.ts'
import { certTtlMs, listEtcdSans } from '../src/config/settings.ts'
import { hexId } from '../src/lib/etcd.ts'
import { chainsTo, extractIntermediates, isRootCa, validateCa, validateNameConstraints } from '../src/pki/authority.ts'
import { MEMBER_PROFILE, PROFILES, signCertificate, subjectAltNames } from '../src/pki/certificates.ts'
import { parseCsr } from '../src/pki/csr.ts'
import { localNames } from '../src/pki/leaf.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { isStandalone, policy, settings, readRoster } = app.joinServices.cluster
  const { readEtcdCa, tls } = app.joinServices.pki

  app.post('/v1beta1/certificates', {
    config: { roles: ['member'], rateLimit: SIGNING_LIMIT },
    schema: {
      operationId: 'issueCertificate',
      tags: ['Joining'],
      summary: 'Issue a member certificate',
      description: 'Signs a certificate for one port of an admitted member, or renews it. The bearer token is ' +
        '`<memberId>.<memberSecret>` from the join. The server chooses the subject, and drops the requested names ' +
        'that do not belong to the member.',
      body: CertificateRequestBody,
      response: { 200: CertificateResponse },
      reasons: ['BadRequest', 'CertificateDenied', 'PayloadTooLarge', 'CaFilesUnavailable', 'EtcdUnreachable'],
      examples: CERTIFICATE_EXAMPLES
    }
  }, async (request): Promise<CertificateResponse> => {
    const ca = await readEtcdCa()
    if (ca === undefined) throw new Problem('CaFilesUnavailable', 'this server does not have the etcd CA key')
    const csr = await parseCsr(request.body.request)
    if (!csr.ok) throw new Problem('BadRequest', `invalid certificate request: ${csr.message}`)

    // Signing must work without quorum, because the member with the expired certificate may be needed to restore it.
    const roster = await readRoster()
    if (roster === undefined) throw new Problem('EtcdUnreachable', 'cannot read the member list')
    const { id } = requireToken(request)
    const member = roster.members.find(candidate => hexId(candidate.id) === id)
    if (member === undefined) throw certificateDenied('the member has been removed. Join again')
    const { port = 'peer' } = request.body
    const apiCert = tls?.cert ?? readOwnCertificate(request.socket)
    // Any etcd client can write the setting, so it applies only if nothing but etcd's clients trusts the CA.
    // During a rotation, the old CA has cross-signed a standalone cluster's root.
    const isRoot = isStandalone ? isRootCa(ca.cert) : extractIntermediates(ca.cert) === ''
    const isDedicatedCa = isRoot && apiCert !== undefined && !chainsTo(apiCert, ca.cert)
    const sharedNames = port === 'client' && isDedicatedCa ? listEtcdSans(settings()) : []
    const decision = await approveNames(member, csr.names, {
      roster,
      peerCidr: policy().peerCidr,
      localNames: localNames([]),
      apiNames: apiCert === undefined ? [] : subjectAltNames(apiCert),
      sharedNames,
      resolveHost: app.joinServices.admission.resolveHost
    })
    if (decision.kind === 'denied') throw certificateDenied(decision.message)
    const caError = validateCa(ca.cert, MEMBER_PROFILE.usages) ??
      validateNameConstraints(ca.cert, decision.host, '--peer-url')
    if (caError !== undefined) throw certificateDenied(caError)

    const profile = { ...PROFILES[port], names: decision.names, ttlMs: certTtlMs(settings()) }
    const certificate = await signCertificate(ca, csr.publicKey, profile)
    request.log.info({ member: id, names: subjectAltNames(certificate) }, 'issued a member certificate')
    return { certificate, ca: ca.cert }
  })
}

/** Returns the PEM certificate that the server has presented on a connection, unless a proxy terminates TLS. */
function readOwnCertificate (socket: Socket): string | undefined {
  return socket instanceof TLSSocket ? socket.getX509Certificate()?.toString() : undefined
}

function certificateDenied (message: string): Problem {
  return new Problem('CertificateDenied', `cannot issue a certificate: ${message}`)
}

export default routes
