/** Slows down real members, which must then be reported as slow, with the cause. Requires root, systemd and strace. */
import t from 'tap'
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import type { Finding } from '../../../src/api/status/findings.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, readFindings, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import type { StatusOutput } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const CLAIMS_A_LOSS = /no quorum|cannot accept writes|permanently lost|member remove|is down/i
const ETCD_PID = '$(systemctl show -P MainPID etcd)'

buildExecutable()

const machines = await bootMachines(t, 3)
const [first, second, third] = machines as [Machine, Machine, Machine]
for (const machine of machines) await copyBinaries(machine)
await first.mustRun('./lockkeeper install member --init')
const token = (await first.mustRun('lockkeeper token create')).trim()
for (const machine of [second, third]) {
  await machine.mustRun(`echo ${token} | ./lockkeeper install member --token-file -`)
}
await waitForVoters(first, 3)

async function listMessages (code: FindingCode, findings?: readonly Finding[]): Promise<string[]> {
  return (findings ?? await readFindings(first)).filter(finding => finding.code === code).map(({ message }) => message)
}

/** Runs `status`, which fails without quorum. */
async function readAnyStatus (): Promise<StatusOutput> {
  return JSON.parse((await first.run('lockkeeper status --json 2> /dev/null')).output) as StatusOutput
}

/** Delays each fdatasync of the running etcd, until it exits or the unit `slow` is stopped. */
async function slowDownDisk (machine: Machine, delayMs: number): Promise<void> {
  await machine.mustRun('systemd-run --collect --unit=slow strace -f -o /dev/null -e trace=fdatasync ' +
    `-e inject=fdatasync:delay_exit=${delayMs}ms -p ${ETCD_PID}`)
  await until('strace is attached', async () => machine.check(`grep -q '^TracerPid:.[1-9]' /proc/${ETCD_PID}/status`))
}

function healthOf ({ members }: StatusOutput, { name }: Machine): string | undefined {
  return members.find(member => member.name === name)?.health
}

t.beforeEach(async () => until('all members are healthy', async () => {
  return (await readMachineStatus(first)).members.every(({ health }) => health === 'healthy')
}))

t.test('names a slow disk in an idle cluster, and forgets it once it has recovered', async t => {
  t.same(await listMessages('DiskSlow'), [])
  await slowDownDisk(third, 400)
  const expected = new RegExp(`^The disk of ${third.name} took \\d{3} ms per fsync`)
  t.match(await until('doctor names the disk', async () => (await listMessages('DiskSlow'))[0]), expected)

  const published = await until('a server has seen it too', async () => {
    await first.mustRun('lockkeeper token create')
    return (await listMessages('DiskSlow', (await readMachineStatus(second)).admission.findings))[0]
  })
  t.match(published, third.name)
  t.same(await listMessages('NetworkSlow'), [])

  // Whichever of these leads, it would otherwise choose the last member by name.
  for (const machine of [first, second]) await machine.mustRun('lockkeeper member handover --data-dir=/var/lib/etcd')
  t.not((await readMachineStatus(first)).members.find(({ leader }) => leader)?.name, third.name)

  await third.mustRun('systemctl stop slow')
  t.same(await listMessages('DiskSlow'), [])
})

t.test('names a member that keeps being paused, and blames neither its disk nor the network', async t => {
  const throttle = `pid=${ETCD_PID}; trap "kill -CONT $pid; exit" TERM; ` +
    'while kill -STOP $pid; do sleep 0.6; kill -CONT $pid; sleep 0.03; done'
  await second.mustRun(`echo '${throttle}' > /root/throttle; systemd-run --collect --unit=throttle sh /root/throttle`)
  const findings = (await readFindings(first)).filter(({ message }) => message.includes(second.name))
  await second.mustRun('systemctl stop throttle')
  t.same(findings.map(({ code }) => code).filter(code => code !== 'MemberSlow'), ['CpuStarved'])
})

t.test('a frozen member is slow, and a frozen majority leaves the quorum unknown', async t => {
  await third.mustRun(`kill -STOP ${ETCD_PID}`)
  await until('the others have a leader', async () => (await readAnyStatus()).quorumState === 'confirmed')
  const oneFrozen = await readAnyStatus()
  t.equal(healthOf(oneFrozen, third), 'slow')
  t.notMatch(JSON.stringify(oneFrozen.admission.findings), CLAIMS_A_LOSS)
  t.match((await third.run('lockkeeper status')).output, /This member is slow, \S+ is running, \S+ is running/)

  await second.mustRun(`kill -STOP ${ETCD_PID}`)
  const { code, output } = await first.run('lockkeeper status')
  t.equal(code, 1)
  t.match(output, 'quorum unknown')
  t.notMatch(output, CLAIMS_A_LOSS)
  for (const machine of [second, third]) await machine.mustRun(`kill -CONT ${ETCD_PID}`)
})

t.test('an install fails, but undoes nothing, while etcd cannot confirm its quorum', async t => {
  for (const machine of [second, third]) await machine.mustRun(`kill -STOP ${ETCD_PID}`)
  await until('the server is unready', async () => {
    return first.check('curl -sk https://localhost:9443/readyz | grep -q "check failed"')
  })
  const { code, output } = await first.run('lockkeeper install server --timeout 25s')
  for (const machine of [second, third]) await machine.mustRun(`kill -CONT ${ETCD_PID}`)
  t.equal(code, 1, output)
  t.match(output, /cannot confirm that the join API is ready.*Nothing was rolled back/s)
})

t.test('a stopped member is down, a silent host is unreachable, and together they cost the quorum', async t => {
  const dropReplies = `to ${first.address} blackhole`
  await third.mustRun(`ip rule add ${dropReplies}; systemctl stop etcd`)
  await until('the others have a leader', async () => (await readAnyStatus()).quorumState === 'confirmed')
  await second.mustRun('systemctl stop etcd')
  const status = await readAnyStatus()
  t.same([healthOf(status, second), healthOf(status, third), status.quorumState], ['down', 'unreachable', 'lost'])

  await second.mustRun(`ip rule add ${dropReplies}`)
  t.equal((await readAnyStatus()).quorumState, 'isolated', 'two silent hosts might be serving')
  for (const machine of [second, third]) await machine.mustRun(`ip rule del ${dropReplies}; systemctl start etcd`)
})

t.test('counts the leader changes, which only a server has seen', async t => {
  const message = await until('doctor reports them', async () => {
    const { members } = await readMachineStatus(first)
    const leader = machines.find(({ name }) => members.some(member => member.leader && member.name === name))
    await leader?.mustRun(`kill -STOP ${ETCD_PID}; sleep 3; kill -CONT ${ETCD_PID}`)
    return (await listMessages('LeaderUnstable'))[0]
  }, 300_000)
  t.match(message, /^The leader changed \d+ times/)
})

t.test('a member can rejoin right after its removal, which its slow disk has not recorded yet', async t => {
  await until('another member leads', async () => {
    const { members } = await readMachineStatus(first)
    if (members.some(({ name, leader }) => leader && name !== third.name)) return true
    await third.mustRun('systemctl restart etcd')
    return false
  })
  await slowDownDisk(third, 8_000)
  await first.mustRun(`lockkeeper member remove --yes ${third.name}`)
  const rejoin = await third.run(`echo ${token} | lockkeeper install member --rejoin --token-file -`)
  t.equal(rejoin.code, 0, rejoin.output)
})

t.test('names a distant member', async t => {
  t.same(await listMessages('NetworkSlow'), [])
  await third.addLatency(200)
  const message = await until('doctor reports it', async () => (await listMessages('NetworkSlow'))[0])
  t.match(message, new RegExp(`between ${third.name} and .* at least [12]\\d\\d ms`))
})
