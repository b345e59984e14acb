/** Rotates the CAs with the playbook. The first host of the group has no CA keys. */
import t from 'tap'
import { Random } from '../../tools/soak/random.ts'
import { findLoggedTokens, runPlaybook, writeInventory } from '../support/ansible.ts'
import { buildExecutable } from '../../support/executable.ts'
import type { Machine } from '../../support/machines.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { bootHosts } from '../power-loss/cluster.ts'
import { createToken, ETCDCTL } from '../restore/helpers.ts'

buildExecutable()
const machines = await bootHosts(t, new Random('rotation'), 3) as [Machine, Machine, Machine]
const [keyless, second, third] = machines
await second.mustRun('./lockkeeper install member --init && lockkeeper cert issue app --out client')
await third.mustRun(`./lockkeeper install member ${await createToken(second)}`)
await keyless.mustRun(`./lockkeeper install member ${await createToken(second, '--no-ca-keys')}`)
const inventory = await writeInventory(await temporaryDirectory(t), machines)

const play = async (step: string, ...args: readonly string[]): Promise<number[]> =>
  runPlaybook('rotate-ca.yml', inventory, `--extra-vars=lockkeeper_step=${step}`, ...args)
const readCas = async (): Promise<Set<string>> =>
  new Set(await Promise.all(machines.map(async machine => machine.mustRun('cat /var/lib/etcd/pki/ca.crt'))))
const oldCas = await readCas()

await t.test('a start that fails shows its error, and changes no other host', async t => {
  await t.rejects(play('start', '--extra-vars=lockkeeper_pki_dir=/root/missing'), /"msg": "[^"]*\/root\/missing/)
  for (const machine of machines) t.notOk(await machine.check('test -e /var/lib/etcd/pki/rotation.json'))
})

await t.test('starts on some hosts, and abandons', async t => {
  t.same(await play('start', `--limit=${third.name}`), [1])
  t.same(await play('start', '-vvvv'), [1, 1, 0], 'it continues the rotation that is under way')
  t.same(await play('abandon'), [1, 1, 1])
  t.same(await readCas(), oldCas)
})

await t.test('finishes on all hosts at once, but only when the clients are ready', async t => {
  t.same(await play('start'), [1, 1, 1])
  await t.rejects(play('finish'), /app, in/)
  await second.mustRun('cp -r client old && lockkeeper cert issue app --out client')
  t.same(await play('finish'), [1, 1, 1])
  t.same(await play('finish'), [0, 0, 0])
  t.equal(new Set([...oldCas, ...await readCas()]).size, 2)
  t.match(await second.run(`${ETCDCTL} put k v`), { code: 0 })
  t.match(await second.run(`${ETCDCTL.replaceAll('client/client', 'old/client')} put k v`), { code: 1 })
})

await t.test('no journal has a token', async t => {
  t.same(await findLoggedTokens(machines), [])
})
