import t from 'tap'
import { diagnoseRefusal, formatRefusal } from '../../../../src/platforms/k0s/refusals.ts'
import { decideK0sStart, recordStart, takesCaAsProofOfJoin } from '../../../../src/platforms/k0s/rules.ts'
import type { EtcdData, K0sStartDecision, K0sStartFacts } from '../../../../src/platforms/k0s/rules.ts'
import { mustStopBeforeUninstall, recordVoter } from '../../../../src/server/k0s/record-rules.ts'
import type { JoinTokenState, StartRecord } from '../../../../src/server/k0s/record-rules.ts'

const NONE = { kind: 'none' } as const
const SOURCE = '/etc/k0s/token'
const OLD_TOKEN = { kind: 'usable', source: SOURCE, server: 'https://10.0.0.1:9443', ca: '', hash: 'old' } as const
const NEW_TOKEN = { ...OLD_TOKEN, hash: 'new' } as const
const UNUSABLE = { kind: 'unusable', source: SOURCE } as const
const IGNORED = { kind: 'ignored' } as const
const USABLE = [OLD_TOKEN, NEW_TOKEN]
const ANY_TOKEN = [NONE, ...USABLE, UNUSABLE, IGNORED]

const INSTALLATION = { unitTime: '1', linkTime: '1' }
const NEW_HOST: StartRecord = { role: 'none' }
const JOINER: StartRecord = { role: 'joiner', tokenHash: 'old', installation: INSTALLATION }
const VOTER: StartRecord = { ...JOINER, role: 'voter' }
const FOUNDER: StartRecord = { role: 'voter', installation: INSTALLATION }
const REJOINER: StartRecord = { ...JOINER, role: 'rejoiner' }
const FORMER_VOTERS = [VOTER, FOUNDER, REJOINER]
const ANY_PAST = [NEW_HOST, JOINER, ...FORMER_VOTERS, undefined]

type Row = readonly [
  EtcdData, tokens: readonly JoinTokenState[], records: ReadonlyArray<StartRecord | undefined>, K0sStartDecision
]

const TABLE: Readonly<Record<string, Row>> = {
  'a member restarts': [{ kind: 'member' }, ANY_TOKEN, ANY_PAST, { kind: 'restart' }],
  'an evicted learner joins again': [{ kind: 'evicted' }, USABLE, ANY_PAST, { kind: 'join' }],
  'an evicted learner keeps its data if it cannot join':
    [{ kind: 'evicted' }, [NONE, UNUSABLE, IGNORED], ANY_PAST, { kind: 'restart' }],
  'a WAL without the rest of the data is never started or moved':
    [{ kind: 'wal-only', path: '/w' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'WalAlone', path: '/w' }],
  'a database without a WAL is never started or moved':
    [{ kind: 'database-only', path: '/d' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'WalMissing', path: '/d' }],
  'a member whose configuration no longer leads to its data is not replaced':
    [{ kind: 'elsewhere', path: '/w' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'WalElsewhere', path: '/w' }],
  'data that cannot be inspected is not taken for no data':
    [{ kind: 'unknown', message: 'm' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'DataUnknown', message: 'm' }],
  'a controller that has never been a voter joins with its token': [NONE, USABLE, [NEW_HOST, JOINER], { kind: 'join' }],
  'a former voter with its old token waits for its disk':
    [NONE, [OLD_TOKEN], [VOTER], { kind: 'refuse', reason: 'TokenUnchanged', source: SOURCE }],
  'a former voter with a new token rejoins': [NONE, [NEW_TOKEN], [VOTER, FOUNDER], { kind: 'join' }],
  'a blanked token does not make a joiner the first controller':
    [NONE, [UNUSABLE], [NEW_HOST, JOINER], { kind: 'refuse', reason: 'TokenNeeded', token: UNUSABLE }],
  'nor does a token that k0s would ignore':
    [NONE, [IGNORED], [NEW_HOST, JOINER], { kind: 'refuse', reason: 'TokenNeeded', token: IGNORED }],
  'nor does a token that was removed': [NONE, [NONE], [JOINER], { kind: 'refuse', reason: 'TokenNeeded', token: NONE }],
  'a rejoin is repeated with the same token': [NONE, USABLE, [REJOINER], { kind: 'join' }],
  'a former voter with a blanked token waits':
    [NONE, [UNUSABLE], FORMER_VOTERS, { kind: 'refuse', reason: 'TokenUnusable', source: SOURCE }],
  'so does one with a token that k0s would ignore':
    [NONE, [IGNORED], FORMER_VOTERS, { kind: 'refuse', reason: 'TokenIgnored' }],
  'a former member does not bootstrap':
    [NONE, [NONE], FORMER_VOTERS, { kind: 'refuse', reason: 'DataMissing' }],
  'a missing record does not make a new host':
    [NONE, ANY_TOKEN, [undefined], { kind: 'refuse', reason: 'RecordMissing' }],
  'a first controller bootstraps': [NONE, [NONE], [NEW_HOST], { kind: 'bootstrap' }],
  'a former member does not switch to kine':
    [{ kind: 'unused' }, ANY_TOKEN, [JOINER, VOTER, undefined], { kind: 'refuse', reason: 'StorageChanged' }],
  'a controller that never ran etcd is left alone': [{ kind: 'unused' }, ANY_TOKEN, [NEW_HOST], { kind: 'bootstrap' }]
}

const LATE_DISK: K0sStartFacts = {
  data: NONE, token: OLD_TOKEN, record: VOTER, installation: INSTALLATION, hasCa: false
}

for (const [name, [data, tokens, records, expected]] of Object.entries(TABLE)) {
  t.test(name, async t => {
    for (const token of tokens) {
      for (const record of records) t.strictSame(decideK0sStart({ ...LATE_DISK, data, token, record }), expected)
    }
  })
}

t.test('a joiner that never had data is not told to mount or restore it', async t => {
  for (const token of [NONE, UNUSABLE, IGNORED]) {
    t.notMatch(formatRefusal({ kind: 'refuse', reason: 'TokenNeeded', token }, '/var/lib/k0s'), /mount|k0s restore/)
  }
})

t.test('the old token rejoins only after a reset and a new install', async t => {
  const installation = { unitTime: '2', linkTime: '2' }
  const cases: Array<[history: string, Partial<K0sStartFacts>, K0sStartDecision['kind']]> = [
    ['k0s reset, then k0s install', { installation }, 'join'],
    ['k0s reset, then k0s install without a token', { installation, token: NONE }, 'refuse'],
    ['k0s install --force, and only etcd\'s disk is late', { installation, hasCa: true }, 'refuse'],
    ['the unit was edited', { installation: { ...INSTALLATION, unitTime: '2' } }, 'refuse'],
    ['the unit was disabled and enabled', { installation: { ...INSTALLATION, linkTime: '2' } }, 'refuse'],
    ['the unit is disabled', { installation: undefined }, 'refuse'],
    ['no installation was recorded', { installation, record: { ...VOTER, installation: undefined } }, 'refuse']
  ]
  for (const [history, facts, expected] of cases) {
    t.equal(decideK0sStart({ ...LATE_DISK, ...facts }).kind, expected, history)
  }
})

t.test('a start with data records the current token, and a join records that the old member is given up', async t => {
  const facts = { ...LATE_DISK, token: NEW_TOKEN }
  t.has(recordStart({ kind: 'restart' }, facts), { role: 'voter', tokenHash: 'new' })
  t.has(recordStart({ kind: 'join' }, facts), { role: 'rejoiner', tokenHash: 'new' })
  t.has(recordStart({ kind: 'join' }, { ...facts, record: NEW_HOST }), { role: 'joiner', tokenHash: 'new' })
})

t.test('a voter keeps the token of its join, even if the file has been overwritten since', async t => {
  t.has(recordVoter(JOINER, { token: UNUSABLE, installation: undefined }), VOTER)
})

t.test('only old and unknown versions of k0s need their CA key renamed', async t => {
  for (const version of ['v1.28.15+k0s.0', 'v1.29.12+k0s.0', 'v1.30.8', 'v1.31.4', 'v1.32.0-rc.0', 'dev', '']) {
    t.equal(takesCaAsProofOfJoin(version), true, version)
  }
  for (const version of ['v1.29.13+k0s.0', 'v1.30.9', 'v1.31.5', 'v1.32.1', 'v1.33.0', 'v1.36.3+k0s.2', 'v2.0.0']) {
    t.equal(takesCaAsProofOfJoin(version), false, version)
  }
})

t.test('doctor recovers the cause and the remedy of every refusal from the journal', async t => {
  for (const [, , , decision] of Object.values(TABLE)) {
    if (decision.kind !== 'refuse') continue
    const message = formatRefusal(decision, '/var/lib/k0s')
    const [firstLine = '', ...remedies] = message.split('\n')
    const finding = diagnoseRefusal(message)
    t.has(finding, { severity: 'error', code: 'K0sStartRefused', remediation: remedies.join(' ') })
    t.ok(finding?.message.endsWith(firstLine.replace('refusing to start k0s', '')))
    t.ok(remedies.length > 0)
  }
})

t.test('another failure of k0s is not reported as a refusal', async t => {
  t.equal(diagnoseRefusal('Error: failed to join controller'), undefined)
})

t.test('an uninstall stops only a controller that would otherwise bootstrap again', async t => {
  const heldBack = { record: VOTER, hasWal: false, isResponding: false }
  t.equal(mustStopBeforeUninstall(heldBack), true)
  for (const change of [{ record: NEW_HOST }, { hasWal: true }, { isResponding: true }]) {
    t.equal(mustStopBeforeUninstall({ ...heldBack, ...change }), false, JSON.stringify(change))
  }
})

t.test('a bootstrap records no past, because it may fail before there is a cluster', async t => {
  const record = recordStart({ kind: 'bootstrap' }, { ...LATE_DISK, record: NEW_HOST })
  t.strictSame(record, { role: 'none', otherControllers: [] })
})

t.test('a member that has lost its record, and has no token, is recorded as a voter again', async t => {
  t.has(recordVoter(undefined, { token: { kind: 'none' }, installation: undefined }), { role: 'voter' })
})
