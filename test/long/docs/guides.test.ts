/** Runs the shell commands in the documentation. Requires root, systemd, iproute2 and Go. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { createCa, reissueCa } from '../../../src/pki/certificates.ts'
import type { Teardown } from '../../support/etcd.ts'
import { buildEtcd, buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import {
  bootMachines, copyBinaries, flushTree, hasFinding, installFakeK0s, readFindings, readMachineStatus, waitForVoters
} from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import { createToken, transfer } from '../restore/helpers.ts'

buildExecutable()

const DAY_MS = 24 * 3_600_000

type Machines = [first: Machine, second: Machine, third: Machine]

/** Boots three machines, because two members would hide quorum faults. */
async function bootWithTools (t: Teardown): Promise<Machines> {
  const toolsBinary = await buildEtcdTools()
  const machines = await bootMachines(t, 3) as Machines
  for (const machine of machines) {
    await copyBinaries(machine)
    for (const name of ['etcdctl', 'etcdutl']) await machine.copy(toolsBinary, `/usr/bin/${name}`)
  }
  return machines
}

/** Returns an unused address in the machine's network. */
function toNewAddress ({ address }: Machine): string {
  return address.replace(/\d+$/, last => String(Number(last) + 100))
}

/**
 * Runs a page's shell blocks in order, substituting the placeholders. The comment on the first line of each block
 * selects the machines to run it on.
 * @param heading runs only the section whose heading starts with this text
 * @param level matches the headings that delimit sections
 * @returns the output of the last command to finish
 */
async function runCodeBlocks (
  page: string, machines: [Machine, ...Machine[]], heading?: string, level = /^## /m
): Promise<string> {
  const [first, ...rest] = machines
  const machinesByComment: Record<string, readonly Machine[]> = {
    'On the first host': [first],
    'On a host that runs etcd': [first],
    'On a server\'s host, if the members use none of them': [first],
    'On any node': [first],
    'On the host with the backup': [first],
    'On the surviving host': [first],
    'On a spare host': [first],
    'On a staging node, with production\'s backup': [first],
    'On the affected node': [first],
    'On every node': machines,
    'On every node, to upgrade etcd': machines,
    'On every other host': rest,
    'On every other host, with that token': rest,
    'On the host to remove': rest.slice(-1),
    'On the host to rejoin': rest.slice(-1),
    // Requires kubeadm and a Kubernetes control plane.
    'On every new control plane node': [],
    // test/long/attached/install.test.ts runs this procedure.
    'On the host with the other etcd': [],
    // test/long/attached/turns.test.ts runs this command.
    'On each host that runs etcd': [],
    // test/long/attached/remedies.test.ts runs this command.
    'On the new member\'s host': [],
    // test/long/restore/sources.test.ts runs this recipe.
    'On one or more nodes, with the public key in $AGE_RECIPIENT': []
  }
  const text = readFileSync(join(REPO_ROOT, 'docs', page), 'utf8')
  const section = heading === undefined ? text : text.split(level).find(part => part.startsWith(heading))
  if (section === undefined) throw new Error(`${page} has no section "${heading}"`)
  let token = ''
  let output = ''
  for (const [, comment = '', commands = ''] of section.matchAll(/^```sh\n# (.*)\n([^]*?)^```$/gm)) {
    const targets = machinesByComment[comment]
    if (targets === undefined) throw new Error(`${page} has a shell block with an unknown target: "${comment}"`)
    await Promise.all(targets.map(async machine => {
      const script = commands.replace(/^.* --token-file -$/gm, `echo ${token} | $&`)
        .replace(/\bNAME\b/, rest.at(-1)?.name ?? '')
        .replace('$PASSWORD', 'secret')
        .replace('$ADDRESS', toNewAddress(machine))
        .replace('lockkeeper restore', '$& --yes --assume-lost') // There is no terminal for the prompt.
      output = await machine.mustRun(`set -e; ${script}`)
      if (commands.includes('token create')) token = output.trim().split('\n').at(-1) ?? ''
    }))
  }
  return output
}

t.test('cluster.md: bootstraps, connects a client, changes settings, upgrades, shrinks and starts over', async t => {
  const machines = await bootWithTools(t)
  const [first, second, third] = machines
  for (const machine of machines) await machine.copy(await buildEtcd('3.5.33'), '/usr/bin/etcd')
  await runCodeBlocks('cluster.md', machines, 'Bootstrap')
  await waitForVoters(first, 3)

  // The remaining commands must not depend on the host that bootstrapped the cluster.
  const reversed: Machines = [third, second, first]
  await runCodeBlocks('clients.md', reversed, 'Connect a client')
  // The sections after this one then run with etcd's authentication enabled.
  await runCodeBlocks('clients.md', reversed, 'Confine a client', /^###? /m)
  await runCodeBlocks('cluster.md', reversed, 'Change settings')
  await t.resolves(second.mustRun('lockkeeper doctor'), 'the changed setting is in effect on all members')

  for (const machine of machines) await machine.copy(await buildEtcd('3.6.17'), '/usr/local/bin/etcd')
  await runCodeBlocks('cluster.md', reversed, 'Upgrade')
  t.same((await readMachineStatus(second)).members.map(({ version }) => version), ['3.6.17', '3.6.17', '3.6.17'])

  await runCodeBlocks('cluster.md', reversed, 'Remove a member')
  t.same((await readMachineStatus(second)).members.map(({ name }) => name).sort(), ['host-2', 'host-3'])

  const readClusterId = async (): Promise<string> => second.mustRun('grep clusterId /var/lib/etcd/member.json')
  const clusterId = await readClusterId()
  await runCodeBlocks('cluster.md', machines, 'Start over')
  await Promise.all(machines.map(async machine => machine.reboot()))
  await runCodeBlocks('cluster.md', machines, 'Bootstrap')
  await waitForVoters(first, 3)
  t.not(await readClusterId(), clusterId)
})

t.test('the recovery runbooks each end with three voters that survive a reboot', async t => {
  const machines = await bootWithTools(t)
  const [first, second, third] = machines
  await runCodeBlocks('cluster.md', machines, 'Bootstrap')
  const etcdctl = 'rm -rf test; lockkeeper cert issue test --out test > /dev/null; . test/etcdctl.env; etcdctl'
  await first.mustRun(`${etcdctl} put /registry/pods/a saved`)
  await first.mustRun('lockkeeper cert issue long-lived --out long-lived')
  const listClients = async (): Promise<string> => third.mustRun('lockkeeper cert list')
  await runCodeBlocks('backup.md', machines, 'Back up')

  async function checkRunbook (name: string, recover: () => Promise<void>): Promise<void> {
    await t.test(name, async t => {
      await recover()
      await Promise.all(machines.map(async machine => machine.reboot()))
      await until('all members are healthy', async () => {
        const { members } = await readMachineStatus(third)
        return members.length === 3 && members.every(({ health }) => health === 'healthy')
      })
      t.match(await third.mustRun(`${etcdctl} get /registry/pods/a`), /saved/)
    })
  }
  async function stopEtcd (targets: readonly Machine[]): Promise<void> {
    for (const machine of targets) await machine.mustRun('systemctl stop etcd lockkeeper')
  }

  await checkRunbook('a lost member is removed, and later rejoins', async () => {
    await third.cutPower()
    await runCodeBlocks('runbooks.md', machines, 'A member is permanently lost')
    await third.boot()
    await until('the host knows of its removal', async () => hasFinding(third, 'MemberRemoved'))
    t.match(await third.run('lockkeeper status'), { output: 'install member --rejoin' }, 'it explains how to rejoin')
    await runCodeBlocks('runbooks.md', machines, 'A member was fenced or removed')
  })
  await checkRunbook('a backup is restored', async () => {
    await first.mustRun(`${etcdctl} del /registry/pods/a`)
    await stopEtcd(machines)
    await runCodeBlocks('backup.md', machines, 'Restore a backup')
  })
  await checkRunbook('a survivor is restored', async () => {
    const viewerToken = await second.mustRun('lockkeeper token create --role viewer --format bearer 2> /dev/null')
    const [id = ''] = viewerToken.split('.')
    await stopEtcd([first, third])
    const survivor = { ...second, mustRun: async (script: string) => second.mustRun(`TOKEN_ID=${id}; ${script}`) }
    await runCodeBlocks('backup.md', [survivor, first, third], 'Restore from a survivor')
    t.match(await second.mustRun('lockkeeper token list'), id, 'Prometheus keeps its token')
  })
  t.match(await listClients(), 'long-lived', 'a restore keeps the records of certificates that stay valid')
  await checkRunbook('the CAs are replaced', async () => {
    await runCodeBlocks('backup.md', machines, 'Lock out')
    await runCodeBlocks('runbooks.md', machines, 'A certificate is about to expire')
    await first.mustRun('lockkeeper settings set quota-backend-bytes=8000000') // For the next runbook.
    for (const machine of machines) await machine.mustRun('lockkeeper member sync')
  })
  t.notMatch(await listClients(), 'long-lived', 'new CAs end those records')
  await checkRunbook('a full database is defragmented', async () => {
    await first.mustRun(`${etcdctl} version; while head -c 200000 /dev/zero | etcdctl put big; do :; done
      etcdctl alarm list | grep NOSPACE &&
      etcdctl compact --physical $(etcdctl del big --write-out=fields | sed -n 's/"Revision" : //p')`)
    await runCodeBlocks('runbooks.md', machines, 'The database is full')
    await first.mustRun(`${etcdctl} put small x`)
  })

  await first.mustRun('lockkeeper uninstall member && rm -r /var/lib/etcd')
  await runCodeBlocks('backup.md', machines, 'Test a backup')
  await t.resolves(waitForVoters(second, 2), 'a drill leaves the cluster running')
})

t.test('a member, a CA or an address that has gone bad is reported, and repaired by its runbook', async t => {
  const machines = await bootWithTools(t)
  const [first, second, third] = machines
  const ca = await createCa('etcd-ca', new Date(Date.now() - 3_600 * DAY_MS))
  await first.mustRun(`mkdir pki; echo '${ca.cert}' > pki/ca.crt; echo '${ca.key}' > pki/ca.key`)
  await flushTree(first, 'pki')
  await first.mustRun('./lockkeeper install member --init --pki-dir /root/pki')
  const token = await createToken(first)
  await Promise.all([second, third].map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
  const etcdctl = 'rm -rf test; lockkeeper cert issue test --out test > /dev/null; . test/etcdctl.env; etcdctl'
  await first.mustRun(`${etcdctl} put balance AAAAAAAAAAAAAAAA`)
  const runOnAll = async (command: string): Promise<unknown> =>
    Promise.all(machines.map(async machine => machine.mustRun(command)))

  async function checkRepaired (t: Test): Promise<void> {
    await Promise.all(machines.map(async machine => machine.reboot()))
    await waitForVoters(first, 3)
    await until('doctor finds no error', async () => third.mustRun('lockkeeper doctor'))
    const read = 'etcdctl --endpoints=https://127.0.0.1:2379 get balance'
    t.match(await third.mustRun(`${etcdctl} version; unset ETCDCTL_ENDPOINTS; ${read}`), 'AAAAAAAAAAAAAAAA')
  }
  async function replaceThird (t: Test): Promise<void> {
    await runCodeBlocks('runbooks.md', machines, 'A member\'s data is corrupt')
    await runCodeBlocks('runbooks.md', machines, 'A member was fenced or removed')
    await checkRepaired(t)
  }

  await t.test('a CA that is about to expire', async t => {
    t.match(await readFindings(second), [{ code: 'CaExpiring', message: 'etcd CA "CN=etcd-ca"' }])
    await first.mustRun(`mkdir --mode=700 private; echo '${await reissueCa(ca)}' > private/ca.crt
      lockkeeper cert renew-ca --data-dir /var/lib/etcd --pki-dir private`)
    t.ok(await hasFinding(first, 'CaNotLoaded'))
    await runCodeBlocks('runbooks.md', machines, 'A CA is about to expire', /^###? /m)
    await until('all have loaded it', async () => !await hasFinding(second, 'CaNotLoaded'))
    t.notOk(await hasFinding(second, 'CaExpiring'))
  })
  await t.test('a CA that has expired', async t => {
    const expired = await reissueCa(ca, new Date(Date.now() - 3_660 * DAY_MS))
    await runOnAll(`echo '${expired}' > /var/lib/etcd/pki/ca.crt; systemctl restart --no-block etcd`)
    t.match(await readFindings(second), [{ code: 'CaExpiring', message: 'expired' }])
    t.match(await second.run('lockkeeper member sync'), { code: 1, output: 'cert renew-ca' })
    await runCodeBlocks('runbooks.md', machines, 'If it has already expired', /^### /m)
    await waitForVoters(first, 3)
    await checkRepaired(t)
  })
  await t.test('a majority with damaged data', async t => {
    for (const machine of [second, third]) {
      await machine.mustRun(`systemctl stop etcd
        LC_ALL=C sed -i s/AAAAAAAAAAAAAAAA/BBBBBBBBBBBBBBBB/g /var/lib/etcd/etcd/member/snap/db; systemctl start etcd`)
    }
    await until('doctor says which members agree', async () =>
      (await readFindings(first)).some(({ message }) => /\[host-1[^,]*\] .* \[host-2.*, host-3/.test(message)))
    t.match(await first.run('lockkeeper backup good.tgz'), { code: 1, output: '--no-compare' })
    t.match(await third.run('lockkeeper backup bad.tgz'), { code: 0, output: 'may be the damaged version' })

    const differences = await runCodeBlocks('runbooks.md', machines, 'The members\' data has diverged')
    t.match(differences, /^-.*"balance".*AAAA.*\n\+.*"balance".*BBBB/m)
    t.ok(await first.check('zgrep --quiet --text AAAAAAAAAAAAAAAA diverged.tgz'), 'the good version is saved')
    for (const heading of ['A member\'s data is corrupt', 'A member was fenced or removed']) {
      for (const machine of [second, third]) await runCodeBlocks('runbooks.md', [first, machine], heading)
    }
    await checkRepaired(t)
  })
  await t.test('a member whose disk snapshot is later than those of the others', async t => {
    await runOnAll('systemctl stop etcd lockkeeper; cp -a /var/lib/etcd/etcd/member /root/member')
    for (const machine of machines) await flushTree(machine, '/root/member')
    await runOnAll('systemctl start etcd')
    await first.mustRun(`${etcdctl} version; for i in $(seq 60); do etcdctl put k $i; done`)
    await runOnAll('systemctl stop etcd')
    for (const machine of [first, second]) {
      await machine.mustRun(`rm -r /var/lib/etcd/etcd/member; mv member /var/lib/etcd/etcd
        systemctl start --no-block etcd lockkeeper`)
    }
    await until('two members serve', async () => first.mustRun(`${etcdctl} put k later`))
    // These two need a later term than the third. It would diverge with the same term, and be elected with a later one.
    for (let election = 0; election < 3; election++) {
      for (const action of ['stop', 'start']) {
        await Promise.all([first, second].map(async machine => machine.mustRun(`systemctl ${action} etcd`)))
      }
    }
    await third.mustRun('systemctl start --no-block etcd lockkeeper')
    await until('doctor names it', async () => {
      const findings = await readFindings(first)
      if (findings.some(({ code }) => code === 'MemberStalled')) return true
      throw new Error(JSON.stringify(findings))
    })
    t.equal((await readMachineStatus(first)).failureTolerance, 0)
    await replaceThird(t)
  })
  await t.test('hosts that all have new addresses', async t => {
    for (const machine of machines) {
      await machine.cutPower()
      await machine.exec(['ip', 'address', 'delete', `${machine.address}/24`, 'dev', 'eth0'])
      await machine.exec(['ip', 'address', 'add', `${toNewAddress(machine)}/24`, 'dev', 'eth0'])
    }
    await Promise.all(machines.map(async machine => machine.boot()))
    t.match(await first.run('lockkeeper doctor'), { code: 1, output: 'The hosts have new addresses' })
    await runCodeBlocks('runbooks.md', machines, 'The hosts have new addresses')
    await checkRepaired(t)
  })
})

t.test('backup.md: staging is refreshed twice, and production keeps serving', async t => {
  const machines = await bootWithTools(t)
  const [production, ...staging] = machines
  const etcdctl = 'rm -rf test; lockkeeper cert issue test --out test > /dev/null; . test/etcdctl.env; etcdctl'
  await production.mustRun(`./lockkeeper install member --init --external-url https://${production.address}:9443`)
  await production.mustRun('mkdir pki; cp /var/lib/etcd/pki/ca.* pki')
  // Not even a shared CA makes the two clusters related.
  await transfer(production, staging[0], 'pki')
  await staging[0].mustRun('./lockkeeper install member --init --pki-dir /root/pki')
  await staging[1].mustRun(`./lockkeeper install member ${await createToken(staging[0])}`)

  for (const value of ['first', 'second']) {
    await production.mustRun(`${etcdctl} put k ${value}; lockkeeper backup - > production.tgz`)
    await transfer(production, staging[0], 'production.tgz')
    const withoutChoice = await staging[0].run('lockkeeper restore --yes --force --json production.tgz')
    t.match(withoutChoice, { code: 3, output: '"CaChoiceRequired"' })
    const refusal = await staging[0].run('lockkeeper restore --yes --new-ca production.tgz')
    t.match(refusal, { code: 3, output: /--force, which stops .* The result is a copy/ })
    t.notMatch(refusal.output, production.address)
    await runCodeBlocks('backup.md', staging, 'Refresh staging')
    t.match(await staging[1].mustRun(`${etcdctl} get k`), value)
    t.notMatch(await staging[1].mustRun('lockkeeper cert list'), production.name, 'a copy has its own clients')
  }

  await Promise.all(machines.map(async machine => machine.reboot()))
  await waitForVoters(staging[0], 2)
  await waitForVoters(production, 1)
  await staging[0].mustRun(`${etcdctl} put k staging`)
  t.match(await production.mustRun(`${etcdctl} get k`), 'second')
  t.notMatch(await production.run('lockkeeper doctor --json').then(({ output }) => output), 'SplitBrain')
})

t.test('existing-etcd.md: adds members to a kubeadm cluster', async t => {
  const machines = await bootWithTools(t)
  const [first] = machines
  await installFakeK0s(first)
  // k0s can stand in for kubeadm because both use the same PKI file names.
  await first.mustRun('systemd-run --setenv=K0S_DIR=/etc/kubernetes ' +
    'k0s controller --disable-components=control-api')
  await until('etcd is running', async () => (await first.run('ls /etc/kubernetes/token')).code === 0)
  await runCodeBlocks('existing-etcd.md', machines)
  await waitForVoters(first, 3)
  await followRunbook('existing-etcd.md', 'Shrink the cluster', { 'On the host to remove': [machines[2]] })
  await waitForVoters(first, 2)
})
