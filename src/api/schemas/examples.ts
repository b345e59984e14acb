/** The examples in the OpenAPI document. m1 is the only voter, m2 is joining, and m3 waits. PEM data is shortened. */
import { REASONS } from '../../lib/reasons.ts'
import { encodeBase64 } from './encoded-ca.ts'
import { buildProblemDetails } from './problem.ts'
import type {
  CertificateRequestBody, CertificateResponse, DryRunResponse, JoinRequestBody, JoinResponse, ProblemDetails
} from './schemas.ts'

/** The bodies of an operation's request and of its 200 response, by title. */
export interface OperationExamples<Request = unknown, Response = unknown> {
  readonly request: Readonly<Record<string, Request>>
  readonly response?: Readonly<Record<string, Response>>
}

const CLUSTER_ID = 'cdf818194e3a8c32'
const MEMBER_ID = '91bc3c398fb3c146'
const JOINER = { node: 'm2', peerAddress: 'https://10.0.0.2:2380' }
const NO_QUEUE = { clusterId: CLUSTER_ID, queue: { length: 0 } }
const CA_CERTIFICATE = '-----BEGIN CERTIFICATE-----\nMIIBdDCCARqg...\n-----END CERTIFICATE-----\n'
const CERTIFICATE = '-----BEGIN CERTIFICATE-----\nMIIBxTCCAWug...\n-----END CERTIFICATE-----\n'
const CSR = '-----BEGIN CERTIFICATE REQUEST-----\nMIHpMIGRAgEA...\n-----END CERTIFICATE REQUEST-----\n'

export const JOIN_EXAMPLES: OperationExamples<JoinRequestBody, JoinResponse> = {
  request: {
    'Required fields': JOINER,
    'With a member secret': { ...JOINER, memberSecret: '7f3a9c1e5b2d4086a1c3e5f7092b4d6f' }
  },
  response: {
    Admitted: {
      ca: { key: null, cert: encodeBase64(CA_CERTIFICATE), saKey: null, saPub: null },
      initialCluster: ['m1=https://10.0.0.1:2380', 'm2=https://10.0.0.2:2380'],
      etcdFlags: { 'quota-backend-bytes': '8589934592' },
      memberId: MEMBER_ID,
      clusterId: CLUSTER_ID,
      role: 'learner'
    }
  }
}

export const DRY_RUN_EXAMPLES: OperationExamples<JoinRequestBody, DryRunResponse> = {
  request: JOIN_EXAMPLES.request,
  response: {
    'Would be admitted': {
      verdict: 'admit',
      ...NO_QUEUE,
      reachableMembers: [{ peerURLs: ['https://10.0.0.1:2380'] }],
      etcd: {
        versions: ['3.6.17'],
        dbSize: 20_480,
        flags: { 'quota-backend-bytes': '8589934592' },
        unknownFlags: []
      },
      standalone: false,
      settings: {},
      servers: ['https://10.0.0.1:9443'],
      caKeys: false,
      canObtainCertificate: true
    }
  }
}

export const CERTIFICATE_EXAMPLES: OperationExamples<CertificateRequestBody, CertificateResponse> = {
  request: {
    'For the peer port': { request: CSR, port: 'peer' },
    'For the client port': { request: CSR, port: 'client' }
  },
  response: { Issued: { certificate: CERTIFICATE, ca: CA_CERTIFICATE } }
}

/** An operation shows those whose reason it declares, in this order. */
export const PROBLEM_EXAMPLES: readonly ProblemDetails[] = [
  buildProblemDetails('BadPeerAddress', 'peer URLs in this cluster use https, not http'),
  buildProblemDetails('BadRequest', 'body must be object'),
  buildProblemDetails('Unauthorized', 'the token is invalid, expired or revoked'),
  buildProblemDetails('WrongRole', 'token k3x9ab has the role viewer, but this route requires admin'),
  buildProblemDetails('WrongNode', 'token k3x9ab is restricted to node m3, not m2'),
  buildProblemDetails('CertificateDenied', 'cannot issue a certificate: the member is being removed. Join again'),
  {
    ...buildProblemDetails('PeerURLInUse',
      'https://10.0.0.1:2380 belongs to m1 (8e9e05c52164694d). That member is alive, so use a different peer URL'),
    ...NO_QUEUE
  },
  buildProblemDetails('FenceSignatureInvalid', REASONS.FenceSignatureInvalid.meaning),
  buildProblemDetails('FenceRefused', REASONS.FenceRefused.meaning),
  buildProblemDetails('PayloadTooLarge', 'Request body is too large'),
  { ...buildProblemDetails('TooManyRequests', 'more than 60 requests with an invalid token in 60 s'), retryAfter: 42 },
  buildProblemDetails('InternalError', 'internal error. Search the server log for this request ID'),
  {
    ...buildProblemDetails('JoinInProgress',
      'controllers join one at a time, and m2 is joining (the member has not started)'),
    retryAfter: 1,
    clusterId: CLUSTER_ID,
    pending: { ...JOINER, memberId: MEMBER_ID },
    queue: { position: 0, length: 1, estimatedWaitSeconds: 7 }
  },
  { ...buildProblemDetails('EtcdUnreachable', 'etcd did not respond'), retryAfter: 5 }
]
