/** Changes a standalone cluster in every way, and reads who did what, also without quorum and after restores. */
import { join } from 'node:path'
import t from 'tap'
import { RECORDS_PREFIX } from '../../src/admission/state/records.ts'
import type { JoinHistory } from '../../src/api/schemas/schemas.ts'
import { withMemberEtcd } from '../../src/member/etcd/access.ts'
import { findEtcdutl } from '../../src/member/etcd/etcdutl.ts'
import { readServerFile } from '../../src/server/server-file.ts'
import { findTestEtcd } from '../support/etcd.ts'
import { RunNode } from '../support/run-node.ts'
import { createBearerToken, lockkeeper, sendRequest, startCommand, temporaryDirectory } from '../support/server.ts'
import type { HttpResponse } from '../support/server.ts'

const skip = await findEtcdutl(await findTestEtcd()) === undefined && 'this machine has no etcdutl 3.5.10 or newer'
const [first, second] = await RunNode.startCluster(t, ['a', 'b']) as [RunNode, RunNode]
const dataDir = `--data-dir=${first.dataDir}`
const directory = await temporaryDirectory(t)
const backup = join(directory, 'backup.tar.gz')
const admin = await createBearerToken(first, '--role=admin')

/** Runs a command as `sudo` does, and returns its stdout. */
async function sudo (user: string, ...args: readonly string[]): Promise<string> {
  const command = startCommand(t, [...args, dataDir], { SUDO_USER: user, TZ: 'Asia/Kathmandu' })
  if (await command.exited !== 0) throw new Error(`${args.join(' ')} failed: ${command.output()}`)
  return command.stdout()
}

async function request (method: string, path: string, body?: object): Promise<HttpResponse> {
  const { localUrl } = (await readServerFile(first.dataDir))!
  return sendRequest(`${localUrl}/v1beta1/${path}`, { method, rejectUnauthorized: false }, admin, body)
}

async function readEvents (...flags: readonly string[]): Promise<JoinHistory['events']> {
  return (JSON.parse(await sudo('reader', 'history', '--json', ...flags)) as Pick<JoinHistory, 'events'>).events
}

/** Lists what an actor did, oldest first. */
async function listActionsOf (actor: string): Promise<string[]> {
  return (await readEvents()).filter(event => event.actor.startsWith(actor)).map(({ message }) => message).reverse()
}

await t.test('every command records its user', async t => {
  await sudo('alice', 'pause', '--yes', '--reason=moving\u001b[2J\nracks')
  await sudo('alice', 'resume')
  await sudo('alice', 'settings', 'set', 'max-members=9')
  const id = (await sudo('alice', 'token', 'create', '--role=viewer')).slice(0, 6)
  await sudo('alice', 'token', 'revoke', id)
  await sudo('alice', 'maintenance', 'begin', '--yes', '--reason=firmware')
  await sudo('alice', 'maintenance', 'end')
  await sudo('alice', 'cert', 'issue', 'patroni', `--out=${join(directory, 'patroni')}`)
  await sudo('alice', 'cert', 'forget', 'patroni')
  await sudo('alice', 'cert', 'renew-ca')
  await sudo('alice', 'defrag', '--dry-run')
  await sudo('alice', 'defrag')
  await sudo('alice', 'backup', backup)
  const actions = await listActionsOf('alice@')
  t.equal(actions.length, 12)
  t.match(actions, [
    'paused admission: moving', 'resumed admission', 'set max-members=9 (was default)', `created viewer token ${id}`,
    `revoked token ${id}`, 'began maintenance of a: firmware', 'ended maintenance of a',
    'issued a client certificate for patroni', 'forgot the client certificate of patroni', 'renewed the CAs on a',
    /^defragmented [ab], [ab]$/, `saved a backup to ${backup}`
  ])
  t.match((await readEvents()).filter(({ action }) => action === 'join'), [{ actor: /^token \w{6}$/, subject: 'b' }])
})

await t.test('every route records its token, and the route shows what the command does', async t => {
  await request('PUT', 'admission/pause', {})
  await request('DELETE', 'admission/pause')
  const { id } = JSON.parse((await request('POST', 'tokens', { role: 'viewer' })).text) as { id: string }
  await request('DELETE', `tokens/${id}`)
  t.same(await listActionsOf(`token ${admin.slice(0, 6)}`),
    ['paused admission: no reason given', 'resumed admission', `created viewer token ${id}`, `revoked token ${id}`])
  const { text } = await request('GET', 'admission/history')
  const { joins, events } = JSON.parse(text) as JoinHistory
  t.match(joins, [{ node: 'b', promotedAt: String }])
  t.strictSame(events, await readEvents())
  t.notMatch(text, admin.slice(7))
})

await t.test('the table is in local time, has one line for each event, and can begin at a time', async t => {
  const events = await readEvents()
  const [header, ...lines] = (await sudo('reader', 'history')).trimEnd().split('\n')
  t.match(header, /^TIME +WHO +WHAT$/)
  t.equal(lines.length, events.length)
  const { at } = events.find(({ reason }) => reason?.startsWith('moving'))!
  const local = new Date(Date.parse(at) + 345 * 60_000).toISOString().replace('T', ' ').slice(0, -1)
  const paused = lines.find(line => line.includes('racks'))
  t.match(paused, `${local.slice(0, 19)}   alice@`)
  t.match(paused, 'paused admission: moving\\u001b[2J\\u000aracks')
  for (const since of [at, local]) t.equal((await readEvents(`--since=${since}`)).at(-1)?.at, at, since)
  t.equal((await readEvents('--since=1d')).length, events.length)
  t.equal(await sudo('reader', 'history', '--since=2999-01-01'), 'No events found.\n')
  for (const since of ['yesterday', '2027-02-30']) {
    t.match(await lockkeeper('history', `--since=${since}`, dataDir), { code: 2, stderr: 'Expected a duration' })
  }
})

await t.test('a rotation records each step once', async t => {
  for (let round = 0; round < 2; round++) await sudo('bob', 'cert', 'rotate-ca', 'start', '--yes')
  for (let round = 0; round < 2; round++) await sudo('bob', 'cert', 'rotate-ca', 'abandon', '--yes')
  t.same(await listActionsOf('bob@'),
    ['started the rotation of the CAs on a', 'abandoned the rotation of the CAs on a'])
})

await t.test('it can be read without quorum, and a backup that cannot be recorded succeeds', async t => {
  const before = await readEvents()
  await second.stop()
  await sudo('carol', 'backup', join(directory, 'without-quorum.tar.gz'))
  t.strictSame(await readEvents(), before)
  t.strictSame((JSON.parse((await request('GET', 'admission/history')).text) as JoinHistory).events, before)
})

await t.test('a restore keeps the history and adds itself, but keeps no join record', { skip }, async t => {
  const before = await readEvents()
  const restore = async (user: string, ...args: readonly string[]): Promise<void> => {
    await first.stop()
    await sudo(user, 'restore', '--yes', '--no-systemd', '--assume-lost', '--force', ...first.flags.slice(1), ...args)
    await first.run()
  }
  await restore('erin', '--from-local-data')
  await restore('erin', '--from-local-data')
  const after = await readEvents()
  const restored = { actor: /^erin@/, message: 'restored the cluster from the data of a' }
  t.match(after.slice(0, 2), [restored, restored])
  // The survivor's log may have the event that no quorum has confirmed.
  t.strictSame(after.slice(2).filter(({ actor }) => !actor.startsWith('carol@')), before)
  const records = await withMemberEtcd(await first.readMember(), async ({ store }) =>
    store.readLocal([{ op: 'range', prefix: RECORDS_PREFIX }], { timeoutMs: 10_000 }))
  t.ok(records.ok)
  t.notMatch(JSON.stringify(records.ok && records.value.reads.flat().map(({ value }) => value)), 'promotedAt')

  await restore('frank', backup)
  t.match((await readEvents()).slice(0, 2), [{ actor: /^frank@/, subject: 'the backup of' }, { action: 'defrag' }])
})
