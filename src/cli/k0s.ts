/** Expands `--k0s` into the options that the server needs to replace a k0s controller's join API. */
import { existsSync } from 'node:fs'
import { access, constants } from 'node:fs/promises'
import { isIPv6 } from 'node:net'
import { join } from 'node:path'
import type { Command } from 'commander'
import { k0sJoinUrl, readK0sConfig } from '../k0s/config.ts'
import type { K0sConfig } from '../k0s/config.ts'
import { hasErrorCode, UsageError } from '../lib/errors.ts'
import { isOptionSet, setOptionIfUnset } from './config-file.ts'

/** Values for related options. If the operator sets any option in a group, the whole group is skipped. */
type OptionGroup = Readonly<Record<string, string>>

/** The files in --pki-dir that are sent to joining controllers. */
const SHARED_PKI_FILES = ['ca.crt', 'ca.key', 'sa.key', 'sa.pub', 'etcd/ca.crt', 'etcd/ca.key']

/**
 * Sets the options that `--k0s` implies, without overriding explicit values.
 * @throws UsageError if a required k0s file is missing or unreadable
 */
export async function applyK0sDefaults (command: Command): Promise<void> {
  const flagValue = command.getOptionValue('k0s') as string | true | undefined
  if (flagValue === undefined) return
  // The option's parser represents `false` as an empty string.
  if (flagValue === '') {
    command.setOptionValue('k0s', undefined)
    return
  }
  const config = await readK0sConfig(flagValue === true ? undefined : flagValue)
  const k0sDir = config.dataDir
  command.setOptionValue('k0s', k0sDir)
  for (const group of [...buildAddressDefaults(config), ...buildDefaults(k0sDir)]) {
    if (command.options.some(option => option.name() in group && isOptionSet(command, option))) continue
    for (const [name, value] of Object.entries(group)) {
      setOptionIfUnset(command, name, value, 'k0s')
      if (name === 'pki-dir') {
        for (const file of SHARED_PKI_FILES) await requireReadable(join(value, file))
      } else if (value.startsWith(k0sDir)) {
        await requireReadable(value)
      }
    }
  }
}

/** Returns the defaults that make the server listen where k0s would, and advertise the URL that k0s does. */
function buildAddressDefaults (config: K0sConfig): readonly OptionGroup[] {
  const { bindAddress = '', apiPort, externalAddress } = config
  const listen = { listen: `${isIPv6(bindAddress) ? `[${bindAddress}]` : bindAddress}:${apiPort}` }
  const url = k0sJoinUrl(config)
  if (url === undefined) return [listen]
  // Without a load balancer, k0s's URL is correct only if the operator has not overridden --listen.
  return [{ 'external-url': url, ...externalAddress === undefined ? listen : {} }, listen]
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
