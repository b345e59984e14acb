/** The options that the server needs to replace a k0s controller's join API. */
import { existsSync } from 'node:fs'
import { access, constants } from 'node:fs/promises'
import { isIPv6 } from 'node:net'
import { join } from 'node:path'
import { hasErrorCode, UsageError } from '../lib/errors.ts'
import { k0sJoinUrl, readK0sConfig } from './config.ts'
import type { K0sConfig } from './config.ts'

/** Values for related options. If the operator sets any option in a group, the whole group is skipped. */
type OptionGroup = Readonly<Record<string, string>>

/** The files in --pki-dir that are sent to joining controllers. */
const SHARED_PKI_FILES = ['ca.crt', 'ca.key', 'sa.key', 'sa.pub', 'etcd/ca.crt', 'etcd/ca.key']

/** Returns the options that `--k0s` implies, in order of precedence. */
export function listK0sDefaults (config: K0sConfig): readonly OptionGroup[] {
  return [...buildAddressDefaults(config), ...buildDefaults(config.dataDir)]
}

/**
 * Checks the k0s files that an implied option refers to, if any.
 * @throws UsageError if a file is missing or unreadable
 */
export async function checkK0sFiles ({ dataDir }: K0sConfig, option: string, value: string): Promise<void> {
  if (option === 'pki-dir') {
    for (const file of SHARED_PKI_FILES) await requireReadable(join(value, file))
  } else if (value.startsWith(dataDir)) {
    await requireReadable(value)
  }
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

/** Returns the defaults for the file layout of k0s 1.28 to 1.36. */
function buildDefaults (k0sDir: string): readonly OptionGroup[] {
  const pkiDir = join(k0sDir, 'pki')
  const keyPair = (optionPrefix: string, file: string): OptionGroup => ({
    [`${optionPrefix}-cert`]: join(pkiDir, `${file}.crt`),
    [`${optionPrefix}-key`]: join(pkiDir, `${file}.key`)
  })
  return [
    // Waiting k0s joiners time out after four minutes, so a member that never starts must be evicted before then.
    { 'start-timeout': '3m' },
    { 'etcd-endpoints': 'https://127.0.0.1:2379' },
    { 'pki-dir': pkiDir },
    keyPair('tls', 'k0s-api'),
    { kubeconfig: join(pkiDir, 'admin.conf') },
    { 'etcd-ca': join(pkiDir, 'etcd', 'ca.crt') },
    keyPair('etcd', 'apiserver-etcd-client'),
    keyPair('etcd-peer', 'etcd/peer')
  ]
}

async function requireReadable (file: string): Promise<void> {
  try {
    await access(file, constants.R_OK)
  } catch (cause) {
    if (hasErrorCode(cause, 'EACCES')) {
      const message = `--k0s: cannot read ${file}: permission denied. Run this command as root`
      throw new UsageError(message, { code: 'InsufficientPrivileges', cause })
    }
    if (!hasErrorCode(cause, 'ENOENT', 'ENOTDIR')) throw cause
    const { dataDir } = await readK0sConfig()
    if (!file.startsWith(join(dataDir, '/')) && existsSync(join(dataDir, 'pki'))) {
      throw new UsageError(`--k0s: ${file} is missing. The k0s data directory is ${dataDir}. ` +
        'Specify --k0s without a directory', { cause })
    }
    const hint = /\betcd\b/.test(file)
      ? 'Check that this controller has joined, and that k0s manages etcd (spec.storage.type: etcd, without --single)'
      : 'Start `k0s controller` first. If k0s uses a custom --data-dir, specify it with --k0s DIR'
    throw new UsageError(`--k0s: ${file} is missing. ${hint}`, { cause })
  }
}
