/** The certificate of the HTTPS API: given, or issued here and kept. */
import type { Server } from 'node:http'
import { join } from 'node:path'
import { requireBothOrNeither } from '../config/etcd-access.ts'
import type { ServeFlags } from '../config/options.ts'
import { readOptionFile } from '../etcd/client/credentials.ts'
import { urlHost } from '../lib/net.ts'
import { isIssuedBy, validateCa, validateName } from '../pki/authority.ts'
import { validateKeyPair, isValidForHost } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { ensureLeaf, localNames } from '../pki/leaf.ts'
import { watchRenewals } from '../pki/renewal.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { renewCertificate } from '../pki/tls.ts'
import { systemClock } from '../lib/clock.ts'
import { UsageError } from '../lib/errors.ts'
import type { StartupContext } from './startup.ts'

/**
 * @param host where others reach this one
 * @throws UsageError when what was given is of no use
 */
export async function loadApiCertificate (flags: ServeFlags, pki: ServerPki, host: string): Promise<CertifiedKey> {
  const { dataDir, externalUrl, san, k0s } = flags
  const given = requireBothOrNeither(['--tls-cert', flags.tlsCert], ['--tls-key', flags.tlsKey])
  if (given === undefined) {
    const files = { cert: join(dataDir, 'certs', 'server.crt'), key: join(dataDir, 'certs', 'server.key') }
    const names = localNames([host, ...externalUrl === undefined ? [] : [urlHost(externalUrl)], ...san ?? []])
    const error = validateCa(pki.serverCa.cert, ['server']) ??
      validateName(pki.serverCa.cert, externalUrl === undefined ? host : urlHost(externalUrl), '--external-url')
    if (error !== undefined) throw new UsageError(`cannot issue the API certificate from ${pki.serverCaFile}: ${error}`)
    return ensureLeaf(files, pki.serverCa, { commonName: 'lockkeeper', names, usages: ['server'] })
  }
  if (san !== undefined) {
    const remedy = k0s === undefined
      ? 'the one in --tls-cert has its own names'
      : 'add the names to spec.api.sans of k0s instead'
    throw new UsageError(`--san: it works only with an automatic certificate; ${remedy}`)
  }
  const pair = {
    cert: String(await readOptionFile('--tls-cert', given.cert)),
    key: String(await readOptionFile('--tls-key', given.key))
  }
  const why = validateKeyPair(pair)
  if (why !== undefined) throw new UsageError(`--tls-cert, --tls-key: ${why}`)
  return pair
}

/** Reloads or reissues the API certificate, and exports its expiry, until the server closes. */
export function watchApiCertificate (startup: StartupContext, pki: ServerPki, server: Server, current: CertifiedKey): void {
  const { flags, host, metrics, admissionLogger: journal, closing } = startup
  metrics.recordCertificate('api', current.cert)
  void watchRenewals({
    description: 'the certificate of the API',
    read: async () => loadApiCertificate(flags, pki, host),
    apply (pair) {
      renewCertificate(server, pair)
      metrics.recordCertificate('api', pair.cert)
    }
  }, current, systemClock, journal, closing)
}

/** What joiners check the API's certificate against. */
export interface TrustAnchor {
  readonly file: string
  readonly pem: string
}

/** Our CA; or a certificate from elsewhere itself. */
export function chooseTrustAnchor ({ cert }: CertifiedKey, { tlsCert }: ServeFlags, pki: ServerPki): TrustAnchor {
  return tlsCert === undefined || isIssuedBy(cert, pki.serverCa.cert)
    ? { file: pki.serverCaFile, pem: pki.serverCa.cert }
    : { file: tlsCert, pem: cert }
}

/** Why joiners may refuse it: a sentence each. */
export function certificateWarnings ({ cert }: CertifiedKey, flags: ServeFlags, { serverCa }: ServerPki): string[] {
  const { externalUrl, k0s } = flags
  const doubts: string[] = []
  const host = externalUrl === undefined ? undefined : urlHost(externalUrl)
  if (host !== undefined && !isValidForHost(cert, host)) {
    const remedy = k0s === undefined ? '' : ': add it to spec.api.sans of k0s, and restart k0s'
    doubts.push(`joiners will refuse the certificate, because it does not name ${host} (--external-url)${remedy}`)
  }
  if (k0s !== undefined && !isIssuedBy(cert, serverCa.cert)) {
    doubts.push('controllers with a k0s token will refuse the certificate, because it is not from k0s\'s CA')
  }
  return doubts
}
