/** The certificate of the HTTPS API: given, or issued here and kept. */
import type { Server } from 'node:http'
import { join } from 'node:path'
import { bothOrNone } from '../config/etcd-access.ts'
import type { ServeFlags } from '../config/options.ts'
import { readOption } from '../etcd/client/credentials.ts'
import { hostOf } from '../lib/net.ts'
import { isIssuedBy, validateCa, validateName } from '../pki/authority.ts'
import { mismatch, namesHost } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { ensureLeaf, namesOfHost } from '../pki/leaf.ts'
import { followRenewals } from '../pki/renewal.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { renewCertificate } from '../pki/tls.ts'
import { systemClock } from '../lib/clock.ts'
import { UsageError } from '../lib/errors.ts'
import type { Startup } from './startup.ts'

/**
 * @param host where others reach this one
 * @throws UsageError when what was given is of no use
 */
export async function apiCertificate (flags: ServeFlags, pki: ServerPki, host: string): Promise<CertifiedKey> {
  const { dataDir, externalUrl, san, k0s } = flags
  const given = bothOrNone(['--tls-cert', flags.tlsCert], ['--tls-key', flags.tlsKey])
  if (given === undefined) {
    const files = { cert: join(dataDir, 'certs', 'server.crt'), key: join(dataDir, 'certs', 'server.key') }
    const names = namesOfHost([host, ...externalUrl === undefined ? [] : [hostOf(externalUrl)], ...san ?? []])
    const error = validateCa(pki.serverCa.cert, ['server']) ??
      validateName(pki.serverCa.cert, externalUrl === undefined ? host : hostOf(externalUrl), '--external-url')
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
    cert: String(await readOption('--tls-cert', given.cert)),
    key: String(await readOption('--tls-key', given.key))
  }
  const why = mismatch(pair)
  if (why !== undefined) throw new UsageError(`--tls-cert, --tls-key: ${why}`)
  return pair
}

/** Reloads or reissues the API certificate, and exports its expiry, until the server closes. */
export function followApiCertificate (startup: Startup, pki: ServerPki, server: Server, current: CertifiedKey): void {
  const { flags, host, metrics, journal, closing } = startup
  metrics.certificate('api', current.cert)
  void followRenewals({
    what: 'the certificate of the API',
    read: async () => apiCertificate(flags, pki, host),
    take (pair) {
      renewCertificate(server, pair)
      metrics.certificate('api', pair.cert)
    }
  }, current, systemClock, journal, closing)
}

/** What joiners check the API's certificate against. */
export interface TrustAnchor {
  readonly file: string
  readonly pem: string
}

/** Our CA; or a certificate from elsewhere itself. */
export function trustAnchor ({ cert }: CertifiedKey, { tlsCert }: ServeFlags, pki: ServerPki): TrustAnchor {
  return tlsCert === undefined || isIssuedBy(cert, pki.serverCa.cert)
    ? { file: pki.serverCaFile, pem: pki.serverCa.cert }
    : { file: tlsCert, pem: cert }
}

/** Why joiners may refuse it: a sentence each. */
export function doubtsAbout ({ cert }: CertifiedKey, flags: ServeFlags, { serverCa }: ServerPki): string[] {
  const { externalUrl, k0s } = flags
  const doubts: string[] = []
  const host = externalUrl === undefined ? undefined : hostOf(externalUrl)
  if (host !== undefined && !namesHost(cert, host)) {
    const remedy = k0s === undefined ? '' : ': add it to spec.api.sans of k0s, and restart k0s'
    doubts.push(`joiners will refuse the certificate, because it does not name ${host} (--external-url)${remedy}`)
  }
  if (k0s !== undefined && !isIssuedBy(cert, serverCa.cert)) {
    doubts.push('controllers with a k0s token will refuse the certificate, because it is not from k0s\'s CA')
  }
  return doubts
}
