/** Runs the playbooks in deploy/ansible on machines. */
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { EXECUTABLE, REPO_ROOT } from './executable.ts'
import type { Machine } from './machines.ts'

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

/** Returns the number of tasks that changed each host. */
export async function runPlaybook (name: string, inventory: string, ...args: readonly string[]): Promise<number[]> {
  const playbook = join(REPO_ROOT, 'deploy', 'ansible', name)
  // Ansible rejects the nonblocking pipes that Node gives to a child.
  const script = 'set -o pipefail; ansible-playbook "$@" < /dev/null 2>&1 | cat'
  const argv = ['-c', script, 'bash', playbook, `--inventory=${inventory}`, ...args]
  const { stdout } = await promisify(execFile)('bash', argv, {
    env: { ...process.env, LC_ALL: 'C.UTF-8' }
  }).catch((error: unknown) => { throw new Error((error as { readonly stdout: string }).stdout) })
  return [...stdout.matchAll(/ changed=(\d+)/g)].map(([, count]) => Number(count))
}
