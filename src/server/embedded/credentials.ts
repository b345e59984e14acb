import type { Credentials } from '../../etcd/client/credentials.ts'
import { UsageError } from '../../lib/errors.ts'
import { validateKeyPair } from '../../pki/key-pair.ts'
import { readCaSource, readPemSource } from '../../pki/pem-option.ts'
import type { EmbeddedEtcd } from './options.ts'

/**
 * Loads the credentials in the plugin's `etcd` option.
 * @throws UsageError if a file cannot be read, or a certificate and its key are not a valid pair
 */
export async function loadCredentials (etcd: EmbeddedEtcd): Promise<Credentials> {
  const { username, password } = etcd
  const ca = etcd.ca && Buffer.from(await readCaSource('etcd.ca', etcd.ca))
  const clientPair = await loadPair(etcd, 'cert', 'key')
  const peerPair = await loadPair(etcd, 'peerCert', 'peerKey') ?? clientPair
  return { credentials: { ca, ...clientPair, username, password }, peerCredentials: { ca, ...peerPair } }
}

async function loadPair (
  etcd: EmbeddedEtcd, certOption: 'cert' | 'peerCert', keyOption: 'key' | 'peerKey'
): Promise<{ readonly cert: Buffer, readonly key: Buffer } | undefined> {
  const certSource = etcd[certOption]
  const keySource = etcd[keyOption]
  if (certSource === undefined || keySource === undefined) return undefined
  const cert = await readPemSource(`etcd.${certOption}`, certSource)
  const key = await readPemSource(`etcd.${keyOption}`, keySource)
  const problem = validateKeyPair({ cert, key })
  if (problem !== undefined) throw new UsageError(`cannot use etcd.${certOption} and etcd.${keyOption}: ${problem}`)
  return { cert: Buffer.from(cert), key: Buffer.from(key) }
}
