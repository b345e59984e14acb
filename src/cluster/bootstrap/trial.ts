/**
 * Tries a CA on a private etcd before a cluster depends on it. Go and OpenSSL each reject CAs that the other accepts,
 * and the rules change with their versions.
 */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
// eslint-disable-next-line no-restricted-imports -- the directory is temporary
import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { formatFlags } from '../../etcd/flags.ts'
import { errorParts } from '../../lib/errors.ts'
import { ok } from '../../lib/etcd.ts'
import { urlHost, urlPort } from '../../lib/net.ts'
import { findEtcd, selectBinary } from '../../member/etcd/binary.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { readEnvBinary } from '../../member/state/env-file.ts'
import { allowsUsage, chainsTo, formatName } from '../../pki/authority.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { PkiError, readPair, writePair } from '../../pki/files.ts'
import { localPeerNames } from '../../pki/leaf.ts'
import { clientContext } from '../../pki/tls.ts'
import { storeCas } from '../../pki/trust/member-store.ts'
import { readCas } from '../../pki/trust/pki-dir.ts'
import type { StoredCa } from '../../pki/trust/trust.ts'
import { readValidity } from '../../pki/validity.ts'
import { chooseScratchDir } from '../backup/check.ts'
import { QUICK_ELECTION, withStagingEtcd } from './staging.ts'

const TIMEOUT_MS = 60_000
/** A trial that is killed leaves its certificates behind, and the cluster would accept them. */
const CERT_TTL_MS = 2 * TIMEOUT_MS

/** The member of a trial. Nothing listens at these URLs. */
export const TRIAL_IDENTITY = { node: 'trial', peerUrl: 'https://127.0.0.1:1', clientUrl: 'https://127.0.0.1:2' }

/** Runs `action` with an empty, private member directory, and then deletes that. */
export async function withTrialDir (parent: string, action: (directory: MemberDir) => Promise<unknown>): Promise<void> {
  const path = await mkdtemp(join(parent, 'lockkeeper-trial-'))
  await action(new MemberDir(path)).finally(async () => rm(path, { recursive: true, force: true }))
}

/**
 * Starts etcd with each CA, and connects to it.
 * @param leaf stands in for a new certificate if its CA has no key. Without either, etcd only parses that CA.
 * @throws PkiError if that fails for any reason
 */
export async function tryCas (
  cas: readonly StoredCa[], etcdBinary: string | undefined, signal: AbortSignal = new AbortController().signal,
  leaf?: CertifiedKey
): Promise<void> {
  for (const ca of cas) {
    const { path } = await selectBinary(etcdBinary)
    await withTrialDir(chooseScratchDir(), async dir => tryCa(ca, dir, path, signal, leaf)).catch((cause: unknown) => {
      signal.throwIfAborted()
      throw new PkiError(`cannot use the CA "${formatName(new X509Certificate(ca.cert).subject)}": a trial with a ` +
        'private etcd has failed', {
        cause,
        evidence: [errorParts(cause).summary],
        hint: 'If that error is about a certificate, have the CA issued again. Otherwise fix its cause on this host'
      })
    })
  }
}

/** Like {@link tryCas}, with the etcd and the certificate of a member. Call it as the member's user. */
export async function tryCasOnMember (memberDir: MemberDir, cas: readonly StoredCa[]): Promise<void> {
  const leaf = await readPair(memberDir.leafFiles()).catch(() => undefined)
  const isValid = leaf !== undefined && readValidity(leaf.cert).notAfterMs > Date.now()
  await tryCas(cas, await readEnvBinary(memberDir.lastGoodFile), undefined, isValid ? leaf : undefined)
}

/** Like {@link tryCas}, for a pre-shared directory. Its hosts try it too, so this machine need not have etcd. */
export async function tryPreSharedCas (pkiDir: string): Promise<void> {
  // The CAs may not exist yet. Any other error recurs when the token is created.
  const cas = Object.values(await readCas(pkiDir).catch(() => ({}))).filter(ca => ca !== undefined)
  const found = await findEtcd()
  if (found.ok) await tryCas(cas, found.etcd.path)
}

async function tryCa (
  { cert, key }: StoredCa, directory: MemberDir, binary: string, signal: AbortSignal, leaf: CertifiedKey | undefined
): Promise<void> {
  const request = { ...MEMBER_PROFILE, names: localPeerNames([]), ttlMs: CERT_TTL_MS }
  const spareCa = await createCa('lockkeeper-trial')
  const spare = await issueCertificate(spareCa, request)
  const existing = leaf !== undefined && chainsTo(leaf.cert, cert) ? leaf : spare
  const server = key === undefined ? existing : await issueCertificate({ cert, key }, request)
  // A cluster CA may be limited to servers.
  const client = allowsUsage(new X509Certificate(cert), 'client') ? server : spare
  const serverFiles = { cert: directory.join('server.crt'), key: directory.join('server.key') }
  const bundle = spareCa.cert + cert
  await storeCas(directory, { ca: { cert: bundle }, clusterCa: undefined })
  await writePair(serverFiles, server)
  await writePair(directory.leafFiles(), client)
  const args = [`--cert-file=${serverFiles.cert}`, `--key-file=${serverFiles.key}`, ...formatFlags(QUICK_ELECTION)]
  const paths = { etcdDir: directory.join('etcd'), pidFile: directory.pidFile, certsFrom: directory }
  const options = { ...paths, binary, identity: TRIAL_IDENTITY, args, timeoutMs: TIMEOUT_MS, signal }
  await withStagingEtcd(options, async ({ endpoint }) => {
    // The etcd client has connected. It tolerates more than plain OpenSSL, which the join API's clients use.
    const secureContext = clientContext({ ca: bundle, ...client })
    const socket = connect({ host: urlHost(endpoint), port: urlPort(endpoint), secureContext })
    socket.setTimeout(TIMEOUT_MS, () => socket.destroy(new Error('the TLS handshake with etcd timed out')))
    return ok(await once(socket, 'secureConnect', { signal }).finally(() => socket.destroy()))
  })
}
