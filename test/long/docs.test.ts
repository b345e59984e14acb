/** Runs the shell commands in the documentation. Requires root, systemd, iproute2 and Go. */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Teardown } from '../support/etcd.ts'
import { buildExecutable, REPO_ROOT } from '../support/executable.ts'
import { bootMachines, copyBinaries, installFakeK0s, waitForVoters } from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

/** A multi-call binary that acts as etcdctl or etcdutl, depending on its file name. */
const TOOLS_SOURCE = `package main
import ("os"; "path/filepath"; "github.com/spf13/cobra"
  "go.etcd.io/etcd/etcdctl/v3/ctlv3"; "go.etcd.io/etcd/etcdutl/v3/etcdutl")
func main() {
  if filepath.Base(os.Args[0]) == "etcdctl" { ctlv3.MustStart(); return }
  root := &cobra.Command{Use: "etcdutl"}
  root.AddCommand(etcdutl.NewSnapshotCommand())
  if root.Execute() != nil { os.Exit(1) }
}
`
let toolsBinary = ''

t.before(async () => {
  buildExecutable()
  const directory = await temporaryDirectory(t)
  toolsBinary = join(directory, 'tools')
  const go = (...args: string[]): unknown =>
    execFileSync('go', args, { cwd: directory, env: { ...process.env, CGO_ENABLED: '0' }, stdio: 'pipe' })
  writeFileSync(join(directory, 'main.go'), TOOLS_SOURCE)
  go('mod', 'init', 'tools')
  go('get', 'go.etcd.io/etcd/etcdctl/v3@v3.6.17', 'go.etcd.io/etcd/etcdutl/v3@v3.6.17')
  go('mod', 'tidy')
  go('build', `-o=${toolsBinary}`, '.')
})

type Machines = [first: Machine, ...rest: Machine[]]

async function bootWithTools (t: Teardown, count: number): Promise<Machines> {
  const machines = await bootMachines(t, count) as Machines
  for (const machine of machines) {
    await copyBinaries(machine)
    for (const name of ['etcdctl', 'etcdutl']) await machine.copy(toolsBinary, `/usr/bin/${name}`)
  }
  return machines
}

/**
 * Runs a page's shell blocks in order, substituting TOKEN, ADDRESS and ID. The comment on the first line of each block
 * selects the machines to run it on.
 * @param heading runs only the section whose heading starts with this text
 */
async function runCodeBlocks (page: string, [first, ...rest]: Machines, heading?: string): Promise<void> {
  const machinesByComment: Record<string, readonly Machine[]> = {
    'On the first host': [first],
    'On every other host': rest,
    'On every other host, with that token': rest,
    'On the host to remove': rest.slice(-1),
    // Requires kubeadm and a Kubernetes control plane.
    'On every new control plane node': [],
    'In a clone': []
  }
  const text = readFileSync(join(REPO_ROOT, 'docs', page), 'utf8')
  const section = heading === undefined ? text : text.split(/^## /m).find(part => part.startsWith(heading))
  if (section === undefined) throw new Error(`${page} has no section "${heading}"`)
  let token = ''
  for (const [, comment = '', commands = ''] of section.matchAll(/^```sh\n# (.*)\n([^]*?)^```$/gm)) {
    const machines = machinesByComment[comment]
    if (machines === undefined) throw new Error(`${page} has a shell block with an unknown target: "${comment}"`)
    await Promise.all(machines.map(async machine => {
      const id = /"memberId": "(\w+)"/.exec((await machine.run('cat /var/lib/etcd/member.json')).output)?.[1] ?? ''
      const script = commands.replaceAll('TOKEN', token).replaceAll('ADDRESS', machine.address).replace(/\bID\b/g, id)
      const output = await machine.mustRun(`set -e; ${script}`)
      if (commands.includes('token create')) token = output.trim().split('\n').at(-1) ?? ''
    }))
  }
}

t.test('cluster.md: bootstraps a cluster, upgrades it and removes a member', async t => {
  const machines = await bootWithTools(t, 3)
  await runCodeBlocks('cluster.md', machines, 'Bootstrap')
  await waitForVoters(machines[0], 3)
  await runCodeBlocks('cluster.md', machines, 'Upgrade')
  await runCodeBlocks('cluster.md', machines, 'Remove a member')
  await waitForVoters(machines[0], 2)
})

t.test('backup.md: restores a lost cluster from a backup', async t => {
  const machines = await bootWithTools(t, 2)
  const [first] = machines
  await runCodeBlocks('cluster.md', machines, 'Bootstrap')
  await waitForVoters(first, 2)
  const etcdctl = 'cd /var/lib/lockkeeper; etcdctl --endpoints https://127.0.0.1:2379 --cacert pki/etcd/ca.crt ' +
    '--cert certs/etcd-client.crt --key certs/etcd-client.key'
  await first.mustRun(`${etcdctl} put /registry/pods/a 1`)
  await runCodeBlocks('backup.md', machines)
  await waitForVoters(first, 2)
  t.match(await first.mustRun(`${etcdctl} get /registry/pods/a`), /1/)
})

t.test('existing-etcd.md: adds a member to a kubeadm cluster', async t => {
  const machines = await bootWithTools(t, 2)
  const [first] = machines
  await installFakeK0s(first)
  // k0s can stand in for kubeadm because both use the same PKI file names.
  await first.mustRun('systemd-run --setenv=K0S_DIR=/etc/kubernetes ' +
    'k0s controller --disable-components=control-api')
  await until('etcd is running', async () => (await first.run('ls /etc/kubernetes/token')).code === 0)
  await runCodeBlocks('existing-etcd.md', machines)
  await waitForVoters(first, 2)
})
