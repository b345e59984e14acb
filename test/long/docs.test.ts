/** Runs the commands of the documentation as they stand there. Needs root, systemd, iproute2 and Go. */
import t from 'tap'
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { findTestEtcd } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { installFakeK0s, bootMachines } from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const EXECUTABLE = join(ROOT, 'release', `lockkeeper-linux-${process.arch}`)

/** etcdctl and etcdutl in one. */
const TOOLS = `package main
import ("os"; "path/filepath"; "github.com/spf13/cobra"
  "go.etcd.io/etcd/etcdctl/v3/ctlv3"; "go.etcd.io/etcd/etcdutl/v3/etcdutl")
func main() {
  if filepath.Base(os.Args[0]) == "etcdctl" { ctlv3.MustStart(); return }
  root := &cobra.Command{Use: "etcdutl"}
  root.AddCommand(etcdutl.NewSnapshotCommand())
  if root.Execute() != nil { os.Exit(1) }
}
`
let tools = ''

t.before(async () => {
  execFileSync('npm', ['run', 'executable', process.arch], { cwd: ROOT, stdio: 'pipe' })
  const directory = await temporaryDirectory(t)
  tools = join(directory, 'tools')
  const go = (...args: string[]): unknown =>
    execFileSync('go', args, { cwd: directory, env: { ...process.env, CGO_ENABLED: '0' }, stdio: 'pipe' })
  writeFileSync(join(directory, 'main.go'), TOOLS)
  go('mod', 'init', 'tools')
  go('get', 'go.etcd.io/etcd/etcdctl/v3@v3.6.17', 'go.etcd.io/etcd/etcdutl/v3@v3.6.17')
  go('mod', 'tidy')
  go('build', `-o=${tools}`, '.')
})

async function boot (t: Teardown, count: number): Promise<Machine[]> {
  const machines = await bootMachines(t, count)
  for (const machine of machines) {
    await machine.copy(EXECUTABLE, '/root/lockkeeper')
    await machine.copy(await findTestEtcd(), '/usr/bin/etcd')
    for (const name of ['etcdctl', 'etcdutl']) await machine.copy(tools, `/usr/bin/${name}`)
  }
  return machines
}

/**
 * Runs the commands of a page in their order. The comment that each block begins with says on which hosts.
 * @param section the heading to run; default: all
 */
async function follow (page: string, [first, ...others]: readonly Machine[], section = ''): Promise<void> {
  const text = readFileSync(join(ROOT, 'docs', page), 'utf8')
  const part = section === '' ? text : text.split(/^## /m).find(each => each.startsWith(section)) ?? ''
  let token = ''
  for (const [, place = '', commands = ''] of part.matchAll(/^```sh\n# (.*)\n([^]*?)^```$/gm)) {
    const places: Record<string, readonly (Machine | undefined)[]> = {
      'On the first host': [first],
      'On each of the others': others,
      'On one of the others': others.slice(-1),
      'In a clone': []
    }
    const machines = places[place.replace(/, with that token$/, '')]
    if (machines === undefined) throw new Error(`${page}: where is "${place}"?`)
    await Promise.all(machines.map(async machine => {
      if (machine === undefined) return
      const id = /"memberId": "(\w+)"/.exec((await machine.run('cat /var/lib/etcd/member.json')).output)?.[1] ?? ''
      const output = await machine.mustRun(`set -e; ${commands
        .replaceAll('TOKEN', token).replaceAll('ADDRESS', machine.address).replaceAll(/\bID\b/g, id)}`)
      if (commands.includes('token create')) token = output.trim().split('\n').at(-1) ?? ''
    }))
  }
}

async function waitForVoters (machine: Machine | undefined, count: number): Promise<void> {
  await until(`there are ${count} voters`, async () =>
    (await machine?.run('lockkeeper status'))?.output.startsWith(`${count} voters`))
}

t.test('cluster.md: a cluster begins, is upgraded, and loses a member again', async t => {
  const machines = await boot(t, 3)
  await follow('cluster.md', machines, 'Begin')
  await waitForVoters(machines[0], 3)
  await follow('cluster.md', machines, 'Upgrade')
  await follow('cluster.md', machines, 'Take a member out')
  await waitForVoters(machines[0], 2)
})

t.test('backup.md: all is lost, and comes back', async t => {
  const machines = await boot(t, 2)
  await follow('cluster.md', machines, 'Begin')
  await waitForVoters(machines[0], 2)
  const etcdctl = 'cd /var/lib/lockkeeper; etcdctl --endpoints https://127.0.0.1:2379 --cacert pki/etcd/ca.crt ' +
    '--cert certs/etcd-client.crt --key certs/etcd-client.key'
  await machines[0]?.mustRun(`${etcdctl} put /registry/pods/a 1`)
  await follow('backup.md', machines)
  await waitForVoters(machines[0], 2)
  t.match(await machines[0]?.mustRun(`${etcdctl} get /registry/pods/a`), /1/)
})

t.test('existing-etcd.md: a cluster of kubeadm grows', async t => {
  const machines = await boot(t, 2)
  const [first] = machines as [Machine]
  await installFakeK0s(first)
  // It names its files as kubeadm does.
  await first.mustRun(`systemd-run --setenv=K0S_DIR=/etc/kubernetes --setenv=K0S_HOST=${first.address} k0s controller ` +
    '--disable-components=control-api')
  await until('its etcd runs', async () => (await first.run('ls /etc/kubernetes/token')).code === 0)
  await follow('existing-etcd.md', machines)
  await waitForVoters(first, 2)
})
