/** Runs the playbooks in deploy/ansible on machines. */
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { EXECUTABLE, REPO_ROOT } from '../../support/executable.ts'
import type { Machine } from '../../support/machines.ts'
import { startSshd, SUDO_USER } from './sshd.ts'

/** A join token and a rotation's token are gzipped and base64-encoded. */
const TOKEN_PATTERN = /H4sI[\w+/]{40}/
/** Ends a play that waits at a prompt. */
const PLAY_TIMEOUT = '15m'

export interface Inventory {
  readonly directory: string
  /** The network namespace of the control node. That of a machine outlasts its power cuts. */
  readonly namespace: string
}

/** Starts sshd on the machines, and writes an inventory that keeps Ansible's defaults, such as `ssh -tt`. */
export async function writeInventory (directory: string, machines: readonly Machine[]): Promise<Inventory> {
  const lines = [
    '[etcd]', ...machines.map(({ name, address }) => `${name} ansible_host=${address}`),
    '[etcd:vars]', `ansible_user=${SUDO_USER}`, `ansible_private_key_file=${await startSshd(directory, machines)}`,
    // Every run has new host keys at the same addresses.
    'ansible_host_key_checking=false', 'ansible_ssh_common_args=-oUserKnownHostsFile=/dev/null',
    `lockkeeper_executable=${EXECUTABLE}`
  ]
  await writeFile(join(directory, 'hosts'), `${lines.join('\n')}\n`)
  return { directory, namespace: machines[0]!.namespace }
}

/**
 * Returns the number of tasks that changed each host.
 * @throws Error with Ansible's output if the playbook fails, or without it if that has a token
 */
export async function runPlaybook (
  name: string, { directory, namespace }: Inventory, ...args: readonly string[]
): Promise<number[]> {
  const playbook = join(REPO_ROOT, 'deploy', 'ansible', name)
  // Ansible rejects the nonblocking pipes that Node gives to a child.
  const script = `set -o pipefail; timeout ${PLAY_TIMEOUT} ip netns exec ${namespace} ansible-playbook "$@" \\
    < /dev/null 2>&1 | cat`
  const argv = ['-c', script, 'bash', playbook, `--inventory=${join(directory, 'hosts')}`, ...args]
  // Other tests use the same addresses, so they must not share connections.
  const env = { ...process.env, LC_ALL: 'C.UTF-8', ANSIBLE_SSH_CONTROL_PATH_DIR: directory }
  const options = { env, maxBuffer: Infinity }
  const { stdout, hasFailed } = await promisify(execFile)('bash', argv, options).then(
    ({ stdout }) => ({ stdout, hasFailed: false }),
    (error: unknown) => ({ stdout: (error as { readonly stdout: string }).stdout, hasFailed: true })
  )
  if (TOKEN_PATTERN.test(stdout)) throw new Error(`${name} has printed a token`)
  if (hasFailed) throw new Error(stdout)
  return [...stdout.matchAll(/ changed=(\d+)/g)].map(([, count]) => Number(count))
}

/**
 * Returns the names of the machines whose journal has a token.
 * @throws Error if Ansible's modules do not reach a journal, which would then prove nothing
 */
export async function findLoggedTokens (machines: readonly Machine[]): Promise<string[]> {
  const names: string[] = []
  for (const machine of machines) {
    const journal = await machine.mustRun('journalctl --sync && journalctl --output=export --all')
    if (!journal.includes('Invoked with')) throw new Error(`Ansible has logged nothing on ${machine.name}`)
    if (TOKEN_PATTERN.test(journal)) names.push(machine.name)
  }
  return names
}
