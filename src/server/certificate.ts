/** The serving certificate of the HTTPS API. */
import type { Server } from 'node:http'
import { requireBothOrNeither } from '../config/etcd-access.ts'
import type { ServeFlags } from '../config/options.ts'
import { certTtlMs } from '../config/settings.ts'
import { readOptionFile } from '../etcd/client/credentials.ts'
import { systemClock } from '../lib/clock.ts'
import { UsageError } from '../lib/errors.ts'
import { urlHost } from '../lib/net.ts'
import { includesRoot, isIssuedBy, validateCa, validateNameConstraints } from '../pki/authority.ts'
import { isValidForHost } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { validateKeyPair } from '../pki/key-pair.ts'
import { ensureLeaf, localNames } from '../pki/leaf.ts'
import { watchRenewals } from '../pki/renewal.ts'
import { replaceCertificate } from '../pki/tls.ts'
import type { ServerPki } from '../pki/trust/server-pki.ts'
import type { StartupContext } from './context.ts'
import { apiCertificateFiles } from './server-file.ts'

/** The certificate that joiners use to verify the API. */
export interface TrustAnchor {
  readonly file: string
  readonly pem: string
  /** False if it is the API certificate itself. */
  readonly isCa: boolean
}

/**
 * Loads the key pair from --tls-cert and --tls-key. Without those flags, issues one and stores it for reuse.
 * @throws UsageError if the configured key pair is unusable, or the CA cannot issue the certificate
 */
export async function loadApiCertificate (context: StartupContext, pki: ServerPki): Promise<CertifiedKey> {
  const { flags } = context
  const files = requireBothOrNeither(['--tls-cert', flags.tlsCert], ['--tls-key', flags.tlsKey])
  if (files === undefined) return ensureApiCertificate(context, pki)
  if (flags.san !== undefined) {
    const target = flags.k0s === undefined ? 'the --tls-cert certificate' : 'spec.api.sans in the k0s configuration'
    throw new UsageError('--san applies only to automatically issued certificates',
      { hint: `Add the names to ${target} instead` })
  }
  const pair = {
    cert: String(await readOptionFile('--tls-cert', files.cert)),
    key: String(await readOptionFile('--tls-key', files.key))
  }
  const error = validateKeyPair(pair)
  if (error !== undefined) throw new UsageError(`cannot use --tls-cert and --tls-key: ${error}`)
  return pair
}

async function ensureApiCertificate ({ flags, host, settings }: StartupContext, pki: ServerPki): Promise<CertifiedKey> {
  // `leave` erases the API's key too, which a server that still runs must not replace from the CA in its memory.
  if (pki.isErased?.() === true) throw new UsageError('cannot issue the API certificate: the CA keys have been erased')
  const { dataDir, san = [] } = flags
  const externalUrl = settings()['external-url']
  const files = apiCertificateFiles(dataDir)
  const names = localNames([host, ...externalUrl === undefined ? [] : [urlHost(externalUrl)], ...san])
  const externalHost = externalUrl === undefined ? host : urlHost(externalUrl)
  const error = validateCa(pki.serverCa.cert, ['server']) ??
    validateNameConstraints(pki.serverCa.cert, externalHost, '--external-url')
  if (error !== undefined) throw new UsageError(`cannot issue the API certificate from ${pki.serverCaFile}: ${error}`)
  const ttlMs = certTtlMs(settings())
  return ensureLeaf(files, pki.serverCa, { commonName: 'lockkeeper', names, usages: ['server'], ttlMs })
}

/** Reloads or reissues the API certificate, and exports its expiry as a metric, until the server shuts down. */
export function watchApiCertificate (
  context: StartupContext, pki: ServerPki, server: Server, initial: CertifiedKey
): void {
  const { metrics, logger, shutdownSignal } = context
  metrics.recordCertificate('api', initial.cert)
  void watchRenewals({
    description: 'the API certificate',
    read: async () => loadApiCertificate(context, pki),
    certificateOf: ({ cert }) => cert,
    apply (pair) {
      replaceCertificate(server, pair)
      metrics.recordCertificate('api', pair.cert)
    }
  }, initial, systemClock, logger.child({ certificate: 'api' }), shutdownSignal)
}

/** Returns the server's CA if it issued the API certificate, and otherwise the API certificate itself. */
export function chooseTrustAnchor (
  { cert }: CertifiedKey, { tlsCert }: Pick<ServeFlags, 'tlsCert'>, pki: ServerPki
): TrustAnchor {
  return tlsCert === undefined || isIssuedBy(cert, pki.serverCa.cert)
    ? { file: pki.serverCaFile, pem: pki.serverCa.cert, isCa: true }
    : { file: tlsCert, pem: cert, isCa: false }
}

/** Returns a warning for each reason that joiners would reject the API certificate, now or after its renewal. */
export function certificateWarnings (
  { cert }: CertifiedKey, { externalUrl, k0s }: Pick<ServeFlags, 'externalUrl' | 'k0s'>, { serverCa }: ServerPki
): string[] {
  const warnings: string[] = []
  const host = externalUrl === undefined ? undefined : urlHost(externalUrl)
  if (host !== undefined && !isValidForHost(cert, host)) {
    const hint = k0s === undefined ? '' : '. Add the name to spec.api.sans in the k0s configuration, and restart k0s'
    warnings.push(`the API certificate is not valid for ${host} (--external-url), so joiners will reject it${hint}`)
  }
  if (isIssuedBy(cert, serverCa.cert)) return warnings
  if (k0s !== undefined) {
    warnings.push('the API certificate was not issued by the k0s CA, so controllers with a k0s token will reject it')
  } else if (!includesRoot(cert)) {
    warnings.push('the --tls-cert file lacks its root CA. Tokens and members trust only the certificates in that ' +
      'file, so they may reject the API after a renewal. Append the root and any intermediates, restart the server, ' +
      'and replace the existing tokens. See "Your own API certificate" in docs/join-api.md')
  }
  return warnings
}
