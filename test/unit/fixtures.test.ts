/** What a release has stored opens whole in every later one. See "Stored formats" in CONTRIBUTING.md. */
import { createReadStream, readFileSync } from 'node:fs'
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { NOOP_LOGGER } from '../../src/admission/ports.ts'
import * as codec from '../../src/admission/state/codec.ts'
import { buildStateReads } from '../../src/admission/state/read.ts'
import { decodeJoinRecord } from '../../src/admission/state/records.ts'
import { decodeSettings, readFlagReports } from '../../src/admission/state/stored-settings.ts'
import { readClientRecords } from '../../src/api/status/client-certificates/records.ts'
import { decodeSecret } from '../../src/api/tokens/bootstrap-secret.ts'
import type { BootstrapSecret } from '../../src/api/tokens/bootstrap-secret.ts'
import { createEtcdTokenStore } from '../../src/api/tokens/etcd-store.ts'
import { decodeJoinToken } from '../../src/api/tokens/join-token.ts'
import type { JoinToken } from '../../src/api/tokens/join-token.ts'
import { authenticateMember } from '../../src/api/tokens/member-secret.ts'
import { decodeToken } from '../../src/api/tokens/record.ts'
import { readArchive } from '../../src/cluster/backup/archive.ts'
import { readBallot } from '../../src/cluster/bootstrap/election/ballot-file.ts'
import { readPreShared, toBootstrapWindow } from '../../src/cluster/bootstrap/pre-shared.ts'
import { readConfigFile } from '../../src/config/file.ts'
import { filterSettings } from '../../src/config/settings.ts'
import { systemClock } from '../../src/lib/clock.ts'
import { ok } from '../../src/lib/etcd.ts'
import type { KeyValue, Op, Store } from '../../src/lib/etcd.ts'
import { syncCas } from '../../src/member/certificates/authorities.ts'
import { readBundleEndpoints } from '../../src/member/certificates/client-bundle.ts'
import { readFence, readSavedRecords, recordService } from '../../src/member/fencing/files.ts'
import { isAuthenticNotice } from '../../src/member/fencing/notice.ts'
import { readFenceState } from '../../src/member/fencing/records.ts'
import { readRestoreRecord } from '../../src/member/fencing/restore-record.ts'
import { readClusterCache } from '../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { formatEnvFile, readEnvFile } from '../../src/member/state/env-file.ts'
import { isMemberDirReserved, memberCredentials, readMemberFile } from '../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../src/member/state/member-file.ts'
import { readPair } from '../../src/pki/files.ts'
import { parseClaim } from '../../src/platforms/kubernetes/claim.ts'
import { parseSources } from '../../src/platforms/kubernetes/imports.ts'
import { readPath } from '../../src/server/k0s/path-files.ts'
import { findRecordFiles, readRecordedUid, readStartRecord } from '../../src/server/k0s/record.ts'
import { readRosterIdentity, trackRoster } from '../../src/server/roster.ts'
import { readServerFile } from '../../src/server/server-file.ts'
import { readSettingsFile } from '../../src/server/settings-file.ts'
import { createMemoryStore } from '../support/memory-store.ts'
import { scratchDirectory } from '../support/scratch.ts'
import { loadPki } from './member/fixtures.ts'

type Json = Readonly<Record<string, unknown>>

interface StoredPair extends Pick<KeyValue, 'key' | 'value' | 'version'> {
  readonly createRevision: number
  readonly modRevision: number
  readonly hasLease: boolean
}

const ROOT = join(import.meta.dirname, '..', 'fixtures', '9db8332d')
/** A time at which the fixtures' tokens were valid. */
const WRITTEN_AT = '2027-01-05T08:30:00.000Z'

const pathOf = (name: string): string => join(ROOT, name)
const readText = (name: string): string => readFileSync(pathOf(name), 'utf8')
const readJson = (name: string): Json => JSON.parse(readText(name)) as Json
const memberDir = (name: string): MemberDir => new MemberDir(pathOf(name))
const storedMember = (name: string): AdmittedMember => JSON.parse(readText(`${name}/member.json`)) as AdmittedMember

/** etcd's keys, without the prefix. Those of fencing are from the restored cluster, and the rest from the first. */
const PAIRS = (JSON.parse(readText('etcd-keys.json')) as StoredPair[]).map(pair => ({
  ...pair,
  createRevision: BigInt(pair.createRevision),
  modRevision: BigInt(pair.modRevision),
  leaseId: pair.hasLease ? '1' : '0'
}))

function select (op: Op): KeyValue[] {
  return PAIRS.filter(({ key }) => op.op === 'range' ? key.startsWith(op.prefix) : key === op.key)
}

function pairsUnder (prefix: string): [KeyValue, ...KeyValue[]] {
  const [first, ...others] = select({ op: 'range', prefix })
  if (first === undefined) throw new Error(`no fixture has a key under ${prefix}`)
  return [first, ...others]
}

const valueOf = (prefix: string): Json => JSON.parse(pairsUnder(prefix)[0].value) as Json
const reply: Store['readLocal'] = async reads => ok({ revision: 100n, succeeded: true, reads: reads.map(select) })
const store: Store = {
  ...createMemoryStore(),
  readLocal: reply,
  async txn ({ success }, options) {
    const reads = success.filter(op => op.op === 'get' || op.op === 'range')
    if (reads.length < success.length) throw new Error('opening a fixture must not write to etcd')
    return reply(reads, options)
  }
}

/** Serves the conflict as the superseded cluster stores it: under the other's ID. Only that side parses its value. */
const readAsRival: Store['readLocal'] = async () => {
  const pair = { ...pairsUnder('conflicts/')[0], key: `conflicts/${storedMember('node/member').clusterId}` }
  return ok({ revision: 100n, succeeded: true, reads: [[], [pair]] })
}

function readJoinToken (name: string): JoinToken {
  const decoded = decodeJoinToken(readText(`tokens/${name}`))
  if (!decoded.ok) throw new Error(decoded.message)
  return decoded.token
}

t.test('a member\'s files open whole', async t => {
  for (const name of ['node/member', 'keyless', 'unfinished']) {
    t.strictSame(await readMemberFile(memberDir(name)), storedMember(name), `${name}/member.json`)
  }
  t.ok(isMemberDirReserved(memberDir('reserved')))
  t.equal(await readMemberFile(memberDir('reserved')), undefined)
  for (const name of ['node/member', 'keyless']) {
    const directory = memberDir(name)
    t.hasStrict(await readClusterCache(directory), readJson(`${name}/cluster.json`), `${name}/cluster.json`)
    const flagLines = readText(`${name}/etcd.env`).split('\n').filter(line => line.startsWith('ETCD_'))
    const rewritten = formatEnvFile((await readEnvFile(directory.lastGoodFile))!).split('\n')
    t.same(flagLines.filter(line => !rewritten.includes(line)), [], `${name}/etcd.env`)
    t.ok(await readPair(directory.leafFiles('peer')))
    t.ok(await readPair(directory.leafFiles('client')))
  }
  const { caFiles } = await loadPki(memberDir('node/member'))
  t.equal((await caFiles.readEtcdCa())?.key, readText('node/member/pki/ca.key'))
  t.equal((await caFiles.readClusterCa())?.saKey, readText('node/member/pki/cluster/sa.key'))
  t.same(await readBundleEndpoints(pathOf('client')), { urls: ['https://127.0.0.1:2379'], areExplicit: true })
  t.strictSame(await readPreShared(pathOf('pre-shared')), readJson('pre-shared/pre-shared-tokens.json'))
})

t.test('a ballot, and pre-shared directories with and without a deadline, open whole', async t => {
  const later = '../1cc585d2'
  t.strictSame(await readBallot(pathOf(`${later}/node`)), readJson(`${later}/node/election.json`))
  const file = (await readPreShared(pathOf(`${later}/pre-shared`)))!
  t.strictSame(file, readJson(`${later}/pre-shared/pre-shared-tokens.json`))
  t.equal(toBootstrapWindow(file).closesAtMs, Date.parse('2027-01-05T13:14:43.564Z'))
  const withoutDeadline = (await readPreShared(pathOf('pre-shared')))!
  t.equal(toBootstrapWindow(withoutDeadline).closesAtMs, Date.parse('2027-01-05T10:20:27.625Z'))
})

t.test('the files of fencing and of a restore open whole', async t => {
  const fenced = storedMember('keyless')
  const fence = (await readFence(memberDir('keyless'), fenced))!
  t.strictSame({ memberId: fenced.memberId, ...fence }, readJson('keyless/fenced.json'))
  t.ok(isAuthenticNotice(fence.notice, readText('keyless/pki/ca.crt')))
  const restored = storedMember('node/member')
  const { records } = readJson('node/member/fence-records.json')
  t.strictSame(await readSavedRecords(memberDir('node/member'), restored), records)
  t.strictSame(await readRestoreRecord(memberDir('unfinished')), readJson('unfinished/restore.json'))

  // No reader returns all of served.json, but an update keeps what it has read.
  const copy = new MemberDir(scratchDirectory(t))
  await cp(pathOf('node/member/served.json'), copy.join('served.json'))
  await recordService(copy, restored, 1)
  const updated: unknown = JSON.parse(readFileSync(copy.join('served.json'), 'utf8'))
  t.strictSame(updated, { ...readJson('node/member/served.json'), servedAtMs: 1 })
})

t.test('a server\'s files open whole', async t => {
  for (const name of ['node', 'attached', 'k0s']) {
    t.strictSame(await readServerFile(pathOf(name)), readJson(`${name}/server.json`), `${name}/server.json`)
  }
  t.strictSame(await readSettingsFile(pathOf('attached')), [readJson('attached/settings.json')])

  const { clusterId, members, records } = readJson('attached/roster.json')
  const noViews = { latest: () => undefined, recent: async () => undefined, onRefresh: () => undefined }
  const readRoster = await trackRoster(pathOf('attached'), noViews, NOOP_LOGGER, readText('keyless/pki/ca.crt'))
  const roster = (await readRoster())!
  t.equal((await readRosterIdentity(pathOf('attached'))).clusterId, clusterId)
  t.strictSame([roster.members, [...roster.records.values()]], [members, records])
  const { bearer } = memberCredentials(storedMember('keyless'))!
  const caller = await authenticateMember(bearer, { readCached: readRoster, readFresh: async () => undefined })
  t.match(caller, { kind: 'known', token: { role: 'member', node: 'node-2' } }, 'a member\'s secret still works')
})

t.test('the records of the k0s guard, of a pod and of the installer open whole', async t => {
  const recordDir = pathOf('k0s')
  t.strictSame(await readStartRecord(recordDir), readJson('k0s/last-start.json'))
  t.strictSame({ clusterUid: await readRecordedUid(recordDir) }, readJson('k0s/cluster-uid.json'))
  t.equal(await readPath(findRecordFiles(recordDir).walDir), readText('k0s/wal-dir').trim())
  t.equal(await readPath(findRecordFiles(recordDir).renamedKey), readText('k0s/renamed-key').trim())

  for (const name of ['kubernetes/claim-open.json', 'kubernetes/claim-closed.json']) {
    t.strictSame(parseClaim(readText(name)), readJson(name), name)
  }
  const sources = `kubernetes/import-${storedMember('node/member').clusterId}.json`
  t.strictSame(parseSources(readText(sources)), readJson(sources))

  t.same((await readConfigFile(pathOf('systemd/member.yaml'))).toJS(), {
    'name': 'node-2',
    'peer-url': 'https://192.0.2.2:2380',
    'data-dir': '/srv/etcd',
    'etcd-binary': '/usr/local/bin/etcd',
    'etcd-flags': { 'log-level': 'warn' }
  })
  t.same((await readConfigFile(pathOf('systemd/server.yaml'))).toJS(),
    { 'etcd-endpoints': 'https://192.0.2.1:2379', 'pki-dir': '/srv/pki', 'listen': ':9444' })
})

t.test('the keys of admission open whole', async t => {
  const parsers: Readonly<Record<string, (text: string) => unknown>> = {
    'blocked/': codec.parseBlockedJoiner,
    'cleanups/': codec.parseCleanup,
    'lock': codec.parseLockValue,
    'pause': codec.parsePause,
    'pending-owner': codec.parseJoiner,
    'queue/': codec.parseLockValue,
    'replacements/': codec.parseReplacement,
    'replicas/': codec.parseReplica,
    'successors/': codec.parseSuccessor
  }
  const readByView = buildStateReads(0n).flatMap(select)
  for (const [prefix, parse] of Object.entries(parsers)) {
    for (const pair of pairsUnder(prefix)) {
      t.strictSame(readByView.includes(pair) && parse(pair.value), JSON.parse(pair.value), pair.key)
    }
  }
  const [record] = pairsUnder('joins/')
  t.strictSame(readByView.includes(record) && decodeJoinRecord(record), valueOf('joins/'))

  const [settings, origin] = pairsUnder('settings')
  const stored = valueOf('settings')
  const expected = { settings: stored, revision: Number(origin!.value), isRepaired: true }
  t.strictSame(decodeSettings([[settings], [origin!]]), expected)
  t.strictSame(filterSettings(stored), stored, 'every setting is still valid')
})

t.test('the other keys open whole', async t => {
  for (const { key, value } of pairsUnder('member-flags/')) {
    const id = key.slice('member-flags/'.length)
    t.strictSame(await readFlagReports(store, [id]), ok(new Map([[id, JSON.parse(value)]])), key)
  }
  t.strictSame(await readClientRecords(store), { ok: true, records: valueOf('client-certificates') })
  const fences = await readFenceState(store, storedMember('node/member').clusterId, readText('keyless/pki/ca.crt'))
  const record = valueOf('fences/')
  const { clusterId } = storedMember('keyless')
  t.strictSame(fences, ok({ records: [record], conflicts: [{ ...record, clusterId }] }))
  const refused = await readFenceState({ ...store, readLocal: readAsRival }, clusterId, readText('keyless/pki/ca.crt'))
  t.strictSame(refused.ok && refused.value.conflicts[0]?.notice, valueOf('conflicts/'))
  const copy = new MemberDir(scratchDirectory(t))
  await cp(pathOf('keyless'), copy.path, { recursive: true })
  t.same(await syncCas(copy, store), ok(true), 'the published CAs are authentic')
})

t.test('the tokens keep their rights', async t => {
  for (const pair of pairsUnder('tokens/')) t.strictSame(decodeToken(pair)?.record, JSON.parse(pair.value), pair.key)
  const clock = { ...systemClock, date: () => WRITTEN_AT }
  const tokens = createEtcdTokenStore(store, clock, NOOP_LOGGER, readText('node/member/pki/ca.key'))
  t.teardown(tokens.close)
  const server = { server: 'https://127.0.0.1:9443', ca: readText('node/member/pki/cluster/ca.crt') }
  for (const name of ['join', 'pre-shared', 'join-with-fallbacks']) {
    const token = readJoinToken(name)
    t.hasStrict(token, server, name)
    t.match(await tokens.authenticate(token.bearer), { kind: 'known', token: { role: 'controller', caKeys: true } })
  }
  t.same(readJoinToken('join-with-fallbacks').fallbackServers, ['https://192.0.2.2:9443'])
  t.match(await tokens.authenticate(readText('tokens/bearer').trim()), { kind: 'known', token: { role: 'admin' } })

  const secrets = JSON.parse(readText('kubernetes/bootstrap-secrets.json')) as BootstrapSecret[]
  for (const [index, role] of ['controller', 'viewer', 'admin'].entries()) {
    const secret = secrets[index]!
    const { 'token-id': id, expiration = '', description } = secret.data
    const info = { id, role, description, expiresAt: new Date(expiration).toISOString() }
    t.hasStrict(decodeSecret({ ...secret, createdAt: WRITTEN_AT }), { ok: true, info })
  }
})

t.test('the backup opens whole', async t => {
  const { manifest, cas } = await readArchive(createReadStream(pathOf('backup.tar.gz')))
  t.hasStrict({ ...manifest, formatVersion: 1 }, readJson('backup-manifest.json'))
  const readPki = (name: string): string => readText(`node/member/pki/${name}`)
  t.strictSame(cas.ca, { cert: readPki('ca.crt'), key: readPki('ca.key') })
  t.strictSame(cas.clusterCa, {
    cert: readPki('cluster/ca.crt'),
    key: readPki('cluster/ca.key'),
    saKey: readPki('cluster/sa.key'),
    saPub: readPki('cluster/sa.pub')
  })
})
