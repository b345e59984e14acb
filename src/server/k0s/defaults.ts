/** The options that the server needs to replace a k0s controller's join API. */
import { existsSync } from 'node:fs'
import { access, constants } from 'node:fs/promises'
import { isIPv6 } from 'node:net'
import { join } from 'node:path'
import { dial, dialSocket } from '../../lib/dial.ts'
import { hasErrorCode, UsageError } from '../../lib/errors.ts'
import { k0sJoinUrl, readK0sConfig } from './config.ts'
import type { K0sConfig } from './config.ts'

/** Values for related options. If the operator sets any option in a group, the whole group is skipped. */
export type OptionGroup = Readonly<Record<string, string>>

const ETCD_URL = 'https://127.0.0.1:2379'
const ETCD_SOCKET = '/run/k0s/etcd/localhost:2379'
const DIAL_TIMEOUT_MS = 1_000

/**
 * Two ways to the local member, of which one may be closed. Up to 1.37, k0s has only the port. Later versions add the
 * socket, and deprecate the port. A server needs both, because it starts before k0s and outlives its upgrades.
 */
export const K0S_ETCD_ENDPOINTS: readonly string[] = [ETCD_URL, `unixs://${ETCD_SOCKET}`]

/** The files in --pki-dir that are sent to joining controllers. */
const SHARED_PKI_FILES = ['ca.crt', 'ca.key', 'sa.key', 'sa.pub', 'etcd/ca.crt', 'etcd/ca.key']

/** Returns the options that `--k0s` implies. */
export function listK0sDefaults (config: K0sConfig): readonly OptionGroup[] {
  return [...buildAddressDefaults(config), ...buildDefaults(config.dataDir)]
}

/**
 * Returns the first file that the implied options need and that k0s has not created yet.
 * @throws UsageError if a file is unreadable, or if k0s will never create it
 */
export async function findMissingK0sFile (config: K0sConfig, options: OptionGroup): Promise<string | undefined> {
  for (const [option, value] of Object.entries(options)) {
    for (const file of listFiles(config, option, value)) {
      if (await isReadable(file)) continue
      await requireK0sToCreate(config, file)
      return file
    }
  }
  return undefined
}

/** Reports whether k0s's etcd accepts connections from clients. */
export async function isK0sEtcdListening (): Promise<boolean> {
  const results = await Promise.all([dial(ETCD_URL, DIAL_TIMEOUT_MS), dialSocket(ETCD_SOCKET, DIAL_TIMEOUT_MS)])
  return results.some(({ port }) => port === 'open')
}

/** @throws UsageError if k0s does not run etcd */
export function requireK0sEtcd ({ etcd }: K0sConfig): void {
  if (etcd !== undefined) return
  throw new UsageError('cannot use --k0s: this controller runs no etcd. Lockkeeper needs spec.storage.type: etcd, ' +
    'without externalCluster and without --single')
}

function listFiles ({ dataDir }: K0sConfig, option: string, value: string): string[] {
  if (option === 'pki-dir') return SHARED_PKI_FILES.map(file => join(value, file))
  return value.startsWith(dataDir) ? [value] : []
}

/** Returns the defaults that make the server listen where k0s would, and advertise the URL that k0s does. */
function buildAddressDefaults (config: K0sConfig): readonly OptionGroup[] {
  const { bindAddress = '', apiPort, externalAddress } = config
  const listen = { listen: `${isIPv6(bindAddress) ? `[${bindAddress}]` : bindAddress}:${apiPort}` }
  const url = k0sJoinUrl(config)
  if (url === undefined) return [listen]
  // Without a load balancer, k0s's URL is correct only if the operator has not overridden --listen.
  if (externalAddress === undefined) return [{ 'external-url': url, ...listen }, listen]
  return [{ 'external-url': url }, listen]
}

/** Returns the defaults for the file layout of k0s 1.28 to 1.37. */
function buildDefaults (k0sDir: string): readonly OptionGroup[] {
  const pkiDir = join(k0sDir, 'pki')
  const keyPair = (optionPrefix: string, file: string): OptionGroup => ({
    [`${optionPrefix}-cert`]: join(pkiDir, `${file}.crt`),
    [`${optionPrefix}-key`]: join(pkiDir, `${file}.key`)
  })
  return [
    // Waiting k0s joiners time out after four minutes, so a member that never starts must be evicted before then.
    { 'start-timeout': '3m' },
    { 'etcd-endpoints': K0S_ETCD_ENDPOINTS.join(',') },
    { 'pki-dir': pkiDir },
    keyPair('tls', 'k0s-api'),
    { kubeconfig: join(pkiDir, 'admin.conf') },
    { 'etcd-ca': join(pkiDir, 'etcd', 'ca.crt') },
    keyPair('etcd', 'apiserver-etcd-client'),
    keyPair('etcd-peer', 'etcd/peer')
  ]
}

async function isReadable (file: string): Promise<boolean> {
  try {
    await access(file, constants.R_OK)
    return true
  } catch (cause) {
    if (hasErrorCode(cause, 'ENOENT', 'ENOTDIR')) return false
    if (!hasErrorCode(cause, 'EACCES')) throw cause
    throw new UsageError(`--k0s: cannot read ${file}: permission denied`,
      { code: 'InsufficientPrivileges', cause, hint: 'Run this command as root' })
  }
}

/** Rules out the causes of a missing file that waiting for k0s would not cure. */
async function requireK0sToCreate (config: K0sConfig, file: string): Promise<void> {
  requireK0sEtcd(config)
  const { dataDir } = await readK0sConfig()
  const isElsewhere = !file.startsWith(join(dataDir, '/')) && existsSync(join(dataDir, 'pki'))
  if (!isElsewhere) return
  throw new UsageError(`--k0s: ${file} is missing`,
    { evidence: [`The k0s data directory is ${dataDir}`], hint: 'Specify --k0s without a directory' })
}
