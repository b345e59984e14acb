/** Replaces every host of a standalone cluster, as an autoscaling group does. Requires root, systemd and iproute2. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, readMachineStatus } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { repeatInBackground, until } from '../../support/until.ts'

buildExecutable()

/** Calls etcd's JSON gateway on a machine. Throws unless etcd acknowledges the request. */
async function callEtcd<T> (machine: Machine, path: string, body: object): Promise<T> {
  return JSON.parse(await machine.mustRun('cd /root/client && curl --silent --show-error --fail --max-time 3 ' +
    `--cacert ca.crt --cert client.crt --key client.key --data '${JSON.stringify(body)}' ` +
    `https://127.0.0.1:2379/v3/${path}`)) as T
}

async function waitForVoters (voters: readonly Machine[]): Promise<void> {
  const names = voters.map(({ name }) => name).join()
  await until(`the members are ${names}`, async () => {
    const { members } = await readMachineStatus(voters[0]!)
    return members.every(({ role, health }) => role === 'voter' && health === 'healthy') &&
      members.map(({ name }) => name).sort().join() === names
  })
}

t.test('replaces all three hosts under continuous writes', async t => {
  const machines = await bootMachines(t, 6) as [Machine, Machine, Machine, Machine, Machine, Machine]
  const [old1, old2, old3, new1, new2, new3] = machines
  for (const machine of machines) await copyBinaries(machine)
  const base64 = (text: string): string => Buffer.from(text).toString('base64')
  const serving = new Set<Machine>()

  await old1.mustRun('./lockkeeper install member --init --dead-member-timeout 15s')
  await old1.mustRun('lockkeeper cert issue test --out /root/client')
  serving.add(old1)
  async function launch (machine: Machine): Promise<void> {
    const token = await [...serving].at(-1)!.mustRun('lockkeeper token create 2> /dev/null')
    await machine.mustRun(`./lockkeeper install member ${token.trim()}`)
    await machine.mustRun('lockkeeper cert issue test --out /root/client')
    serving.add(machine)
  }
  async function terminate (machine: Machine): Promise<void> {
    serving.delete(machine)
    await machine.cutPower()
  }
  await launch(old2)
  await launch(old3)

  const acknowledged: string[] = []
  let attempts = 0
  let failures = 0
  const writer = repeatInBackground(async () => {
    const key = base64(`test/${++attempts}`)
    const machine = [...serving][attempts % serving.size]!
    // Writes may fail during an election, and on a host that is losing power.
    await callEtcd(machine, 'kv/put', { key }).then(() => acknowledged.push(key), () => failures++)
  })
  t.teardown(writer.stop)

  await launch(new1)
  await terminate(old1)
  await waitForVoters([old2, old3, new1])

  await t.test('a host that dies before its replacement exists is kept until then', async t => {
    await terminate(old2)
    const { members } = await until('the countdown has expired', async () => {
      const status = await readMachineStatus(new1)
      return status.admission.cleanups[0]?.remainingSeconds === 0 && status
    })
    t.equal(members.length, 3)
    t.match(await new1.run('lockkeeper doctor'), { code: 1, output: '--min-voters' })
    await launch(new2)
    await waitForVoters([old3, new1, new2])
  })

  await launch(new3)
  await terminate(old3)
  await waitForVoters([new1, new2, new3])

  await t.test('removed hosts that return together disturb nothing', async t => {
    const readTerm = async (): Promise<string> =>
      (await callEtcd<{ raftTerm: string }>(new1, 'maintenance/status', {})).raftTerm
    const term = await readTerm()
    const earlierFailures = failures
    await Promise.all([old1, old2, old3].map(async machine => {
      await machine.boot()
      await until(`${machine.name} has learned of its removal`, async () =>
        machine.mustRun('journalctl --boot --unit etcd | grep --ignore-case "removed from"'))
    }))
    await waitForVoters([new1, new2, new3])
    await writer.stop()
    t.equal(await readTerm(), term, 'no election')
    t.equal(failures, earlierFailures, 'no failed write')
    for (const machine of [old1, old2, old3]) await t.rejects(callEtcd(machine, 'kv/put', { key: base64('stale') }))
  })

  const range = { key: base64('test/'), range_end: base64('test0'), keys_only: true }
  const { kvs } = await callEtcd<{ kvs: Array<{ key: string }> }>(new3, 'kv/range', range)
  const stored = new Set(kvs.map(({ key }) => key))
  t.comment(`${acknowledged.length} of ${attempts} writes were acknowledged`)
  t.ok(acknowledged.length > 0.9 * attempts, 'the cluster stayed available')
  t.same(acknowledged.filter(key => !stored.has(key)), [], 'no acknowledged write is lost')
})
