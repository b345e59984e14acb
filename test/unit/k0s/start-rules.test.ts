import t from 'tap'
import { diagnoseRefusal, formatRefusal } from '../../../src/k0s/refusals.ts'
import { decideK0sStart, mustStopBeforeUninstall } from '../../../src/k0s/start-rules.ts'
import type { EtcdData, JoinTokenState, K0sStartDecision } from '../../../src/k0s/start-rules.ts'

const NONE = { kind: 'none' } as const
const USABLE = { kind: 'usable', server: 'https://10.0.0.1:9443' } as const
const UNUSABLE = { kind: 'unusable', source: '/etc/k0s/token' } as const
const IGNORED = { kind: 'ignored' } as const
const ANY_TOKEN = [NONE, USABLE, UNUSABLE, IGNORED]
const ANY_PAST = [false, true]

type Row = readonly [EtcdData, tokens: readonly JoinTokenState[], pasts: readonly boolean[], K0sStartDecision]

const TABLE: Readonly<Record<string, Row>> = {
  'a member restarts': [{ kind: 'member' }, ANY_TOKEN, ANY_PAST, { kind: 'restart' }],
  'an evicted learner joins again': [{ kind: 'evicted' }, [USABLE], ANY_PAST, { kind: 'join' }],
  'an evicted learner keeps its data if it cannot join':
    [{ kind: 'evicted' }, [NONE, UNUSABLE, IGNORED], ANY_PAST, { kind: 'restart' }],
  'a database without a WAL is never started or moved':
    [{ kind: 'database-only', path: '/d' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'WalMissing', path: '/d' }],
  'a member whose configuration no longer leads to its data is not replaced':
    [{ kind: 'elsewhere', path: '/w' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'WalElsewhere', path: '/w' }],
  'data that cannot be inspected is not taken for no data':
    [{ kind: 'unknown', message: 'm' }, ANY_TOKEN, ANY_PAST, { kind: 'refuse', reason: 'DataUnknown', message: 'm' }],
  'a controller without data joins with its token': [NONE, [USABLE], ANY_PAST, { kind: 'join' }],
  'a blanked token does not make a joiner the first controller':
    [NONE, [UNUSABLE], ANY_PAST, { kind: 'refuse', reason: 'TokenUnusable', source: '/etc/k0s/token' }],
  'nor does a token that k0s would ignore': [NONE, [IGNORED], ANY_PAST, { kind: 'refuse', reason: 'TokenIgnored' }],
  'a former member does not bootstrap': [NONE, [NONE], [true], { kind: 'refuse', reason: 'DataLost' }],
  'a first controller bootstraps': [NONE, [NONE], [false], { kind: 'bootstrap' }],
  'a former member does not switch to kine':
    [{ kind: 'unused' }, ANY_TOKEN, [true], { kind: 'refuse', reason: 'StorageChanged' }],
  'a controller that never ran etcd is left alone': [{ kind: 'unused' }, ANY_TOKEN, [false], { kind: 'bootstrap' }]
}

for (const [name, [data, tokens, pasts, expected]] of Object.entries(TABLE)) {
  t.test(name, async t => {
    for (const token of tokens) {
      for (const hasPast of pasts) t.strictSame(decideK0sStart({ data, token, hasPast }), expected)
    }
  })
}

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
  const heldBack = { hasPast: true, hasWal: false, isResponding: false }
  t.equal(mustStopBeforeUninstall(heldBack), true)
  for (const change of [{ hasPast: false }, { hasWal: true }, { isResponding: true }]) {
    t.equal(mustStopBeforeUninstall({ ...heldBack, ...change }), false, JSON.stringify(change))
  }
})
