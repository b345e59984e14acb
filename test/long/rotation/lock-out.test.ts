/** Carries out the runbook for a compromised host under writes, while that host uses whatever it has. */
import t from 'tap'
import { Random } from '../../tools/soak/random.ts'
import { buildExecutable } from '../../support/executable.ts'
import { readFindings, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import { bootHosts } from '../power-loss/cluster.ts'
import { createToken, ETCDCTL, transfer, writeKey } from '../restore/helpers.ts'
import { ALL_ACCESS, RemovedHost } from './removed-host.ts'
import type { Access } from './removed-host.ts'

/** What a member that has started still allows. Its server only reports. */
const UNTIL_FINISH: readonly Access[] = ['member certificate', 'client certificate', 'peer port', 'viewer token']

buildExecutable()
const [first, second, third, removed] = await bootHosts(t, new Random('rotation'), 4) as
  [Machine, Machine, Machine, Machine]
const members = [first, second, third]
await first.mustRun('./lockkeeper install member --init')
const token = await createToken(first)
for (const machine of [second, removed]) await machine.mustRun(`./lockkeeper install member ${token}`)
await first.mustRun('lockkeeper settings set dead-member-timeout=1h && lockkeeper cert issue app --out client')
const intruder = await RemovedHost.prepare(removed, first)

const endpoints = members.map(({ address }) => `https://${address}:2379`).join()
const put = `${ETCDCTL.replace('https://127.0.0.1:2379', endpoints)} put w/$i v`
const writer = `i=0; while true; do i=$((i + 1)); ${put} && echo w/$i >> /root/acknowledged; sleep 0.2; done`
await first.mustRun(`echo '${writer}' > writer.sh && systemd-run --quiet --unit=writer sh /root/writer.sh`)

await t.test('removing the member takes nothing away', async t => {
  const targets = { 'On any node': [first], 'On the replacement, with that token': [third] }
  await followRunbook('runbooks.md', 'A host is compromised', targets, { NAME: removed.name })
  await waitForVoters(first, 3)
  await intruder.plant(first)
  for (const member of members) await intruder.watch(member, 'secret')
  t.same(await intruder.listAccess(second), ALL_ACCESS)
  await until('the watches report', async () => {
    await writeKey(first, 'secret', 'early')
    return removed.check('grep --quiet early watched')
  })
})

/** Runs a block of the runbook on a machine, and then lets the removed host try again. */
function andThen (machine: Machine, next: () => Promise<void>): Pick<Machine, 'mustRun'> {
  return {
    async mustRun (command) {
      const output = await machine.mustRun(command)
      await next()
      return output
    }
  }
}

await t.test('the runbook locks the host out, step by step', async t => {
  const outputs = await followRunbook('runbooks.md', 'Rotate the CAs', {
    'On one node that has the CA keys': [andThen(first, async () => {
      for (const other of [second, third]) await transfer(first, other, 'rotation')
      await intruder.plant(second)
      t.same(await intruder.listAccess(first), UNTIL_FINISH)
      for (const other of [second, third]) await intruder.forgeProgress(second, other)
      t.match(await first.run('lockkeeper cert rotate-ca finish --yes'), { code: 3, output: 'have not taken part' })
    })],
    'On every other node, with that file': [second, andThen(third, async () => {
      t.same(await intruder.listAccess(third), UNTIL_FINISH)
      const codes = (await readFindings(third)).filter(({ code }) => /^(Ca|Client|Issuer|JoinApi)/.test(code))
      t.same(codes.map(({ code }) => code), ['CaRotating', 'ClientNotReissued'])
      const page = await third.run(`curl --silent --insecure --max-time 10 https://127.0.0.1:9443/page \
        --header 'Authorization: Bearer ${await createToken(third, '--role viewer --format bearer')}'`)
      t.match(page.output, new RegExp(`Started: .*${third.name}.*The client app`, 's'))
    })],
    'For each client': [first],
    'On every node': [
      andThen(first, async () => { t.same(await intruder.listAccess(first), ['viewer token']) }),
      andThen(second, async () => {
        // The first member's server cannot put its secret back, so only the purge does.
        await first.mustRun('systemctl stop lockkeeper lockkeeper-sync')
        await intruder.plant(third)
        t.same(await intruder.listAccess(second), ['viewer token'])
      }),
      third
    ]
  }, { NAME: 'app', DIR: 'client' })
  t.match(outputs.at(-1), /dead-member-timeout=1h.*The rotation is complete/s)
  await first.mustRun('systemctl start lockkeeper lockkeeper-sync')
})

await t.test('afterward, nothing from before gives access', async t => {
  for (const member of members) {
    await until(`${member.name} has forgotten the old keys`, async () =>
      member.check('test ! -e /var/lib/etcd/pki/rotation.json'))
    // A server that is still in the rotation would refuse a valid token too.
    const admin = await createToken(member, '--role admin --format bearer')
    await until(`the server of ${member.name} accepts a new token`, async () => member.mustRun(
      `curl --silent --fail --insecure --header 'Authorization: Bearer ${admin}' https://127.0.0.1:9443/v1beta1/tokens`))
    t.same(await intruder.listAccess(member), [], member.name)
    t.same((await readFindings(member)).filter(({ severity }) => severity === 'error'), [])
  }
  await writeKey(first, 'secret', 'late')
  t.notOk(await removed.check('sleep 2; grep --quiet late watched'), 'its open connections have ended')
})

await t.test('no acknowledged write is lost', async t => {
  await first.mustRun('systemctl stop writer')
  const acknowledged = (await first.mustRun('cat acknowledged')).trim().split('\n')
  const stored = new Set((await first.mustRun(`${ETCDCTL} get w/ --prefix --keys-only`)).split('\n'))
  t.ok(acknowledged.length > 10)
  t.same(acknowledged.filter(key => !stored.has(key)), [])
})

await t.test('with a new token, the host can be a member again', async () => {
  await removed.mustRun(`./lockkeeper install member --rejoin ${await createToken(first)}`)
  await waitForVoters(first, 4)
})
