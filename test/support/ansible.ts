/** Runs the playbooks in deploy/ansible on machines. */
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { EXECUTABLE, REPO_ROOT } from './executable.ts'
import type { Machine } from './machines.ts'

/** A join token and a rotation's token are gzipped and base64-encoded. */
const TOKEN_PATTERN = /H4sI[\w+/]{40}/

/** Writes an inventory whose `ssh` enters the machine instead, unless the file `ssh-NAME.down` exists. */
export async function writeInventory (directory: string, machines: readonly Machine[]): Promise<string> {
  const lines = ['[etcd]']
  for (const machine of machines) {
    const ssh = join(directory, `ssh-${machine.name}`)
    const enter = `env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin ${machine.enter().join(' ')}`
    const script = `#!/bin/sh
      [ ! -e "$0.down" ] || exit 255
      for command; do :; done
      exec ${enter} sh -c "$command"\n`
    await writeFile(ssh, script, { mode: 0o755 })
    lines.push(`${machine.name} ansible_ssh_executable=${ssh}`)
  }
  lines.push('[etcd:vars]', 'ansible_user=root', 'ansible_ssh_transfer_method=piped', 'ansible_pipelining=true')
  lines.push('ansible_python_interpreter=/usr/bin/python3', `lockkeeper_executable=${EXECUTABLE}`)
  await writeFile(join(directory, 'hosts'), `${lines.join('\n')}\n`)
  return join(directory, 'hosts')
}

/**
 * Returns the number of tasks that changed each host.
 * @throws Error with Ansible's output if the playbook fails, or without it if that has a token
 */
export async function runPlaybook (name: string, inventory: string, ...args: readonly string[]): Promise<number[]> {
  const playbook = join(REPO_ROOT, 'deploy', 'ansible', name)
  // Ansible rejects the nonblocking pipes that Node gives to a child.
  const script = 'set -o pipefail; ansible-playbook "$@" < /dev/null 2>&1 | cat'
  const argv = ['-c', script, 'bash', playbook, `--inventory=${inventory}`, ...args]
  const options = { env: { ...process.env, LC_ALL: 'C.UTF-8' }, maxBuffer: Infinity }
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
