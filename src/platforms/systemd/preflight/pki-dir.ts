/** Checks the `--pki-dir` of an attached server, which would otherwise become ready and then fail every join. */
import { stat } from 'node:fs/promises'
import { voters } from '../../../admission/rules/quorum.ts'
import type { ClusterView } from '../../../admission/rules/types.ts'
import { createIssuerCheck, needsIssuedCertificates } from '../../../api/status/issuer.ts'
import { explainMissingEtcdCa, inspectEtcdDir } from '../../../api/status/pki-dir.ts'
import type { ServeFlags } from '../../../config/options.ts'
import { listClientCertificates } from '../../../etcd/client/credentials.ts'
import type { Credentials } from '../../../etcd/client/credentials.ts'
import { ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { areRelatedCas } from '../../../pki/authority.ts'
import { MEMBER_PROFILE } from '../../../pki/certificates.ts'
import type { CertifiedKey } from '../../../pki/certificates.ts'
import { PkiError } from '../../../pki/files.ts'
import { readServerCas } from '../../../pki/trust/server-pki.ts'
import type { ServerCas } from '../../../pki/trust/server-pki.ts'
import { validateBundle } from '../../../pki/trust/validation.ts'
import { configPath } from '../units.ts'
import { listAccessChecks } from './access.ts'
import { runChecks } from './checks.ts'

/** The contents of `--pki-dir`, as the server will find them. */
export interface PkiDir extends ServerCas {
  readonly path: string
  readonly etcdBundleFile: string | undefined
}

/**
 * Reads `--pki-dir`, and checks that the server could start with it.
 * @returns undefined without that option, or if the directory exists only in the service's sandbox
 * @throws UsageError with the cause and a remedy
 */
export async function openPkiDir ({ pkiDir: path, etcdCa, tlsCert }: ServeFlags): Promise<PkiDir | undefined> {
  if (path === undefined) return undefined
  const stats = await stat(path).catch(ignoreNotFound)
  // The access checks report a missing directory, unless a drop-in may provide it.
  if (stats === undefined) return undefined
  if (!stats.isDirectory()) throw pkiDirError(path, 'it is not a directory. Name the directory that contains the CA')
  const pkiDir = await readPkiDir(path, etcdCa)
  const { locations: { cluster, etcd }, clusterCa } = pkiDir
  const files = new Set([cluster, etcd].flatMap(pair => pair === undefined ? [] : [pair.cert, pair.key]))
  await runChecks(await listAccessChecks('server', [...files], 'root'))
  const issuesApiCertificate = clusterCa !== undefined && tlsCert === undefined
  const problem = issuesApiCertificate ? validateBundle(clusterCa.cert, ['server']) : undefined
  if (problem !== undefined) throw pkiDirError(path, problem)
  return pkiDir
}

async function readPkiDir (path: string, etcdBundleFile: string | undefined): Promise<PkiDir> {
  try {
    return { path, etcdBundleFile, ...await readServerCas(path, etcdBundleFile) }
  } catch (error) {
    if (!(error instanceof PkiError)) throw error
    throw pkiDirError(path, `${error.message}. The directory must have the CA's certificate and its unencrypted key`)
  }
}

/**
 * Checks that the server could issue the certificates that a new member of this cluster needs, if it needs any.
 * @throws UsageError with the cause and a remedy
 */
export async function requireUsableIssuer (pkiDir: PkiDir, view: ClusterView, server: Credentials): Promise<void> {
  if (!await needsIssuedCertificates(view)) return
  const problem = await findIssuerProblem(pkiDir, view, server)
  if (problem !== undefined) throw pkiDirError(pkiDir.path, problem)
}

async function findIssuerProblem (pkiDir: PkiDir, view: ClusterView, server: Credentials): Promise<string | undefined> {
  const { path, etcdBundleFile, locations: { cluster, etcd }, etcdCa } = pkiDir
  if (etcd === undefined || etcdCa === undefined) {
    return cluster && explainMissingEtcdCa({ caFile: cluster.cert, etcdBundleFile, ...inspectEtcdDir(path) })
  }
  const hasPeerTls = voters(view).some(({ peerUrls }) => peerUrls.some(url => url.startsWith('https:')))
  if (!hasPeerTls) return validateClientCa(etcd.cert, etcdCa, server.credentials.ca?.toString())
  const checkIssuer = createIssuerCheck({
    caFile: etcd.cert, serverCerts: () => listClientCertificates(server), clientCredentials: () => server.credentials
  })
  return checkIssuer(etcdCa, view)
}

/** Checks a CA that serves only the client ports. No peer would reject the wrong one, but every client would. */
function validateClientCa (caFile: string, { cert }: CertifiedKey, etcdBundle: string | undefined): string | undefined {
  const isUnrelated = etcdBundle !== undefined && !areRelatedCas(cert, etcdBundle)
  if (!isUnrelated) return validateBundle(cert, MEMBER_PROFILE.usages)
  return `--etcd-ca does not include the CA ${caFile}, so clients that use it would reject a new member. ` +
    'Set --pki-dir to the directory with the etcd CA and its key'
}

function pkiDirError (path: string, problem: string): UsageError {
  return new UsageError(`cannot use --pki-dir ${path}: ${problem}`, {
    code: 'PkiUnusable',
    hint: `If every joiner brings its own certificates, omit --pki-dir, and remove it from ${configPath('server')} ` +
      'if it is there'
  })
}
