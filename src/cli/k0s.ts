/** `--k0s DIR`: sets the options with which the server stands in for the join API of the k0s controller there. */
import { access, constants } from 'node:fs/promises'
import { join } from 'node:path'
import type { Command } from 'commander'
import { K0S_DIR } from '../config/options.ts'
import { UsageError } from '../lib/errors.ts'
import { setOptionIfUnset, isOptionSet } from './config-file.ts'

type Values = Readonly<Record<string, string>>

/**
 * Groups of options and their values, by the file layout of k0s 1.28 to 1.36.
 * When one option of a group is set already, the whole group is left to the user.
 */
function optionsFor (dir: string): readonly Values[] {
  const pki = join(dir, 'pki')
  const pair = (name: string, file: string): Values => ({
    [`${name}-cert`]: join(pki, `${file}.crt`),
    [`${name}-key`]: join(pki, `${file}.key`)
  })
  return [
    { listen: ':9443' },
    // k0s joiners give up after four minutes. By then, a member that never starts must have made room for the next.
    { 'start-timeout': '3m' },
    { 'etcd-endpoints': 'https://127.0.0.1:2379' },
    { 'pki-dir': pki },
    pair('tls', 'k0s-api'),
    { kubeconfig: join(pki, 'admin.conf') },
    { 'etcd-ca': join(pki, 'etcd', 'ca.crt') },
    pair('etcd', 'apiserver-etcd-client'),
    pair('etcd-peer', 'etcd/peer')
  ]
}

/** The files in --pki-dir that joining controllers receive. */
const HANDED_OUT = ['ca.crt', 'ca.key', 'sa.key', 'sa.pub', 'etcd/ca.crt', 'etcd/ca.key']

/**
 * Sets the options that `--k0s` stands for, except those that are set already.
 * @throws UsageError that names the first missing file and what to do about it
 */
export async function applyK0sDefaults (command: Command): Promise<void> {
  const given = command.getOptionValue('k0s') as string | true | undefined
  if (given === undefined) return
  const dir = given === true ? K0S_DIR : given
  command.setOptionValue('k0s', dir === '' ? undefined : dir)
  if (dir === '') return
  for (const group of optionsFor(dir)) {
    if (command.options.some(option => option.name() in group && isOptionSet(command, option))) continue
    for (const [name, value] of Object.entries(group)) {
      setOptionIfUnset(command, name, value, 'k0s')
      if (name === 'pki-dir') {
        for (const file of HANDED_OUT) await demand(join(value, file))
      } else if (value.startsWith(dir)) {
        await demand(value)
      }
    }
  }
}

async function demand (file: string): Promise<void> {
  try {
    await access(file, constants.R_OK)
  } catch (error) {
    throw new UsageError(`--k0s: ${file} ${whyUnreadable(file, error as NodeJS.ErrnoException)}`)
  }
}

function whyUnreadable (file: string, { code }: NodeJS.ErrnoException): string {
  if (code === 'EACCES') return 'cannot be read: only root can read k0s\'s keys, so run this as root'
  if (/\betcd\b/.test(file)) {
    return 'is missing: this controller has not joined yet, or its k0s does not run its own etcd ' +
      '(it needs spec.storage.type: etcd, and no --single)'
  }
  return 'is missing: start `k0s controller` first; ' +
    'if k0s has another --data-dir, use --k0s DIR'
}
