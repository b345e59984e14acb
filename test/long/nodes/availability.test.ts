/** Checks on systemd hosts that a member starts whenever plain etcd would, and never without its data. */
import { dirname } from 'node:path'
import t from 'tap'
import { buildEtcd } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootMachines, copyBinaries, hasFinding, readFindings, readMachineStatus, waitForVoters
} from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { install, writeDropIn } from '../install/helpers.ts'
import { bootCluster, ETCDCTL, readKey, rejoin } from '../restore/helpers.ts'

const PROGRAM = '/usr/local/bin/lockkeeper'
const DAMAGE = {
  truncated: `head -c 50000000 /root/lockkeeper > ${PROGRAM}`,
  empty: `: > ${PROGRAM}`,
  hanging: `printf '#!/bin/sh\\nexec sleep 1000\\n' > ${PROGRAM}`,
  missing: `touch ${PROGRAM}; rm ${PROGRAM}`
}

buildExecutable()

async function damageProgram (machine: Machine, command: string): Promise<void> {
  await machine.mustRun(`rm -f ${PROGRAM}; ${command}; chmod -f 755 ${PROGRAM} || true`)
  const exists = await machine.check(`test -e ${PROGRAM}`)
  await machine.flush(exists ? PROGRAM : dirname(PROGRAM))
}

async function repairProgram (machine: Machine): Promise<void> {
  await machine.mustRun(`rm -f ${PROGRAM}; cp /root/lockkeeper ${PROGRAM}`)
}

async function waitUntilServing (machine: Machine): Promise<void> {
  await until(`${machine.name} serves`, async () => await readKey(machine) === 'saved')
}

async function waitForJournal (machine: Machine, pattern: string): Promise<void> {
  await until(`${machine.name} logs "${pattern}"`, async () =>
    machine.mustRun(`journalctl --unit=etcd --output=cat | grep --quiet -e '${pattern}'`))
}

async function makeLeader (leader: Machine, machines: readonly Machine[]): Promise<void> {
  const endpoints = machines.map(({ address }) => `--endpoints=https://${address}:2379`).join(' ')
  const id = `$(${ETCDCTL} member list | grep ', ${leader.name},' | cut -d, -f1)`
  await leader.mustRun(`${ETCDCTL} ${endpoints} move-leader ${id}`)
}

/** Returns the journal of a stop of etcd.service, and throws if the unit failed. Then repairs and starts it. */
async function stopAndStart (machine: Machine): Promise<string> {
  const journal = await machine.mustRun(`id=$(systemctl show --property=InvocationID --value etcd)
    systemctl stop etcd && ! systemctl is-failed etcd && journalctl --sync &&
    journalctl --output=cat _SYSTEMD_INVOCATION_ID=$id`)
  await repairProgram(machine)
  await machine.mustRun('systemctl reset-failed etcd; systemctl start etcd')
  await waitUntilServing(machine)
  return journal
}

/** Restarts etcd.service with an empty executable, which exits with 0, and reports whether etcd itself was run. */
async function runsEtcdWithoutLockkeeper (machine: Machine): Promise<boolean> {
  await damageProgram(machine, DAMAGE.empty)
  const countStarts = async (): Promise<string> => (await machine.run('journalctl -u etcd | grep -c Running:')).output
  await machine.mustRun('systemctl stop etcd; journalctl --sync')
  const before = await countStarts()
  await machine.run('systemctl start etcd; systemctl stop etcd; journalctl --sync')
  await repairProgram(machine)
  return await countStarts() !== before
}

t.test('a cluster of three', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.6.17' })
  const [first, second, third] = machines

  for (const [name, command] of Object.entries(DAMAGE)) {
    await t.test(`a member starts if the executable is ${name}`, async t => {
      await damageProgram(third, command)
      await third.reboot()
      await t.resolves(waitUntilServing(third))
      await repairProgram(third)
    })
  }

  await t.test('a leader hands over before systemd stops it', async t => {
    await makeLeader(third, machines)
    const journal = await stopAndStart(third)
    t.match(journal, /transferred leadership to host-2.*received signal.*skipped leadership transfer/s)
    t.notMatch(await stopAndStart(third), /transferred leadership|cannot hand over/, 'a follower just stops')
  })

  for (const name of ['truncated', 'hanging', 'missing'] as const) {
    await t.test(`a leader stops cleanly if the executable is ${name}`, async t => {
      await makeLeader(third, machines)
      await damageProgram(third, DAMAGE[name])
      t.match(await stopAndStart(third), /received signal.*leadership transfer finished/s)
    })
  }
  // systemd may have restarted the server with the executable that hangs.
  await third.mustRun('systemctl restart lockkeeper')

  await t.test('members wait for an address that is late, and ignore another one', async t => {
    await Promise.all(machines.map(async (machine, index) => machine.mustRun(`systemctl stop etcd
      ip address flush dev eth0; ip address add 198.51.100.${index + 1}/24 dev eth0; systemctl start --no-block etcd`)))
    for (const machine of machines) await waitForJournal(machine, `${machine.address}.*install member --peer-url`)
    for (const machine of machines) {
      await machine.mustRun(`ip address flush dev eth0; ip address add ${machine.address}/24 dev eth0`)
    }
    for (const machine of machines) await waitUntilServing(machine)
    t.notMatch(await first.mustRun(`${ETCDCTL} member list`), '198.51.100')
  })

  await t.test('a member falls back to the last settings that worked, and reports it', async t => {
    // The limit leaves no room to map a database of that size.
    await writeDropIn(third, 'etcd', 'LimitAS=24G')
    await first.mustRun('lockkeeper settings set quota-backend-bytes=34359738368')
    await third.run('systemctl restart etcd')
    await waitUntilServing(third)
    t.match(await third.run('lockkeeper doctor --json'), { output: /"SettingsFailed".*quota-backend-bytes=3435/s })
    t.match((await install(third, 'member')).last, { code: 'ServiceFailed', message: 'quota-backend-bytes=3435' })
    await waitUntilServing(third)

    await first.mustRun('lockkeeper settings unset quota-backend-bytes')
    await third.mustRun('rm -r /etc/systemd/system/etcd.service.d/override.conf; lockkeeper install member')
    t.notOk(await hasFinding(third, 'SettingsFailed'))
  })

  await t.test('a member falls back after a mistake in its config file', async t => {
    await third.mustRun('cp /etc/lockkeeper/member.yaml /root')
    for (const line of ['etcd-flags: {snapshot-count: 10k}', `peer-url: https://${third.address}:238`, 'name: [']) {
      await third.run(`echo '${line}' | cat member.yaml - > /etc/lockkeeper/member.yaml; systemctl restart etcd`)
      await waitUntilServing(third)
      t.match(await third.run('lockkeeper doctor --json'), { output: /"(SettingsFailed|ConfigIgnored)"/ }, line)
    }
    await third.mustRun('cat member.yaml > /etc/lockkeeper/member.yaml; lockkeeper install member')
    t.match(await third.run('lockkeeper doctor'), { code: 0 })
  })

  await t.test('a move fails if no peer can reach the new address, and the member can move back', async t => {
    await third.mustRun('ip address add 172.30.0.5/32 dev lo')
    t.match((await install(third, 'member --peer-url https://172.30.0.5:2380')).last, { code: 'MoveUnverified' })
    await third.mustRun(`lockkeeper install member --yes --peer-url https://${third.address}:2380`)
    t.notMatch(await first.mustRun(`${ETCDCTL} member list`), '172.30.0.5')
  })

  await t.test('a fenced member does not start from its last configuration', async t => {
    await third.mustRun('echo {} > /var/lib/etcd/fenced.json')
    t.equal(await runsEtcdWithoutLockkeeper(third), false)
    await third.mustRun('systemctl start etcd')
    t.equal(await runsEtcdWithoutLockkeeper(third), true, 'once Lockkeeper has found that the file does not apply')
  })

  await t.test('a member without a WAL does not start under its old identity', async t => {
    t.equal(await runsEtcdWithoutLockkeeper(third), true, 'with a WAL')
    await third.mustRun('rm -r /var/lib/etcd/etcd/member/wal')
    t.equal(await runsEtcdWithoutLockkeeper(third), false)
    await rejoin(first, [third])
  })

  await t.test('a member that was removed while it was down learns so from a peer, and stays stopped', async t => {
    await second.mustRun('systemctl stop etcd')
    await first.mustRun(`lockkeeper member remove --yes ${second.name}`)
    await second.run('systemctl start etcd')
    await waitForJournal(second, 'was removed from it.*--rejoin')
    t.equal(await runsEtcdWithoutLockkeeper(second), false)
    await rejoin(first, [second])
  })
})

t.test('refuses to move a member behind NAT while its etcd does not respond', async t => {
  const [machine] = await bootMachines(t, 1) as [Machine]
  await copyBinaries(machine)
  await machine.moveBehindNat()
  await machine.mustRun(`./lockkeeper install member --init --peer-url https://${machine.address}:2380`)
  await machine.mustRun('systemctl kill --signal=STOP etcd')
  t.match((await install(machine, 'member --yes --peer-url https://10.98.0.99:2380')).last, { code: 'RestartUnsafe' })
})

t.test('etcd is upgraded and downgraded by its own procedure, or with --etcd-version', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.5.33' })
  const [first, second, third] = machines
  const replaceBinary = async (machine: Machine, version: string): Promise<void> => {
    await machine.copy(await buildEtcd(version), '/usr/bin/etcd.new')
    await machine.mustRun('mv /usr/bin/etcd.new /usr/bin/etcd')
  }
  const waitForStorageVersion = async (version: string): Promise<unknown> => until(`on ${version}`, async () => {
    const fields = await first.mustRun(`${ETCDCTL} endpoint status --cluster --write-out=fields`)
    return fields.split(`"StorageVersion" : "${version}`).length === machines.length + 1
  })
  async function changeVersion (version: string, minor: string): Promise<void> {
    for (const machine of machines) {
      await replaceBinary(machine, version)
      const isPlain = machine === second
      await machine.mustRun(isPlain ? 'systemctl restart etcd' : `lockkeeper install member --etcd-version ${minor}`)
      await waitForVoters(machine, 3)
      t.match(await machine.mustRun('lockkeeper install member'), 'Already up to date')
    }
    t.same((await readMachineStatus(first)).members.map(member => member.version), [version, version, version])
  }

  t.match(await first.run('lockkeeper install member --etcd-version 3.7'), { code: 2, output: 'one minor version' })
  await changeVersion('3.6.17', '3.6')
  await waitForStorageVersion('3.6')
  t.match(await third.run('lockkeeper install member --etcd-version 3.5'), { code: 2, output: 'downgrade enable' })
  await first.mustRun(`${ETCDCTL} downgrade enable 3.5`)
  await waitForStorageVersion('3.5')
  t.ok(await hasFinding(third, 'DowngradeInProgress'))
  await changeVersion('3.5.33', '3.5')
  await until('the downgrade has ended', async () => {
    // Without etcd, doctor cannot know of a downgrade.
    const codes = (await readFindings(third)).map(({ code }) => code)
    return !codes.includes('DowngradeInProgress') && !codes.includes('EtcdUnavailable')
  })
  t.equal(await readKey(third), 'saved')
})
