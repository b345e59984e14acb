import t from 'tap'
import { ERROR_PREFIX } from '../../../../src/lib/errors.ts'
import { formatBlock } from '../../../../src/lib/message.ts'
import { protectsEtcDirectory } from '../../../../src/lib/unit-file.ts'
import { explainInstallRefusal } from '../../../../src/platforms/k0s/install-refusals.ts'
import type { RefusedHost } from '../../../../src/platforms/k0s/install-refusals.ts'
import { decideK0sInstall, recordRefusal } from '../../../../src/platforms/k0s/install-rules.ts'
import type { InstallRefusal, K0sInstallFacts } from '../../../../src/platforms/k0s/install-rules.ts'
import type { StartRecord } from '../../../../src/server/k0s/record-rules.ts'

/** What k0sctl 0.32 shows of a failed hook's stderr. */
const K0SCTL_ERROR_LENGTH = 97

const SOURCE = '/etc/k0s/token'
const OLD_TOKEN = { kind: 'usable', source: SOURCE, server: 'https://10.0.0.1:9443', ca: '', hash: 'old' } as const
const NEW_TOKEN = { ...OLD_TOKEN, hash: 'new' } as const
const UNUSABLE = { kind: 'unusable', source: SOURCE } as const
const INSTALLATION = { unitTime: '1', linkTime: '1' }
const MINORITY = { kind: 'minority', absentUrls: ['https://10.0.0.2:2380'] } as const

const OTHERS = ['https://10.0.0.2:9443']
const VOTER: StartRecord =
  { role: 'voter', tokenHash: 'old', installation: INSTALLATION, hadAccount: true, otherControllers: OTHERS }

const STOPPED_VOTER: K0sInstallFacts = {
  data: { kind: 'member' },
  token: { kind: 'none' },
  installation: INSTALLATION,
  hasCa: true,
  record: VOTER,
  hasUnit: true,
  hasAccount: true,
  recordError: undefined,
  membership: { kind: 'viable' },
  isOtherControllerServing: false,
  formerPeerPorts: [],
  urlsWithData: []
}

type Change = Partial<K0sInstallFacts>
const NO_DATA: Change = { data: { kind: 'none' } }
const NO_FILES: Change = { ...NO_DATA, hasCa: false }
const NO_UNIT: Change = { hasUnit: false, installation: undefined }
const RESET: Change = { ...NO_FILES, ...NO_UNIT, hasAccount: false }
const NEW_UNIT: Change = { installation: { unitTime: '2', linkTime: '2' } }
const NEW_HOST: Change = { ...NO_FILES, record: { role: 'none' } }
const JOINER: Change = { ...NO_DATA, record: { role: 'joiner', tokenHash: 'old' }, token: OLD_TOKEN }
const SERVED: Change = { isOtherControllerServing: true }
const ALONE: Change = { record: { ...VOTER, otherControllers: [] } }
const OTHERS_STOPPED: Change = { record: { ...VOTER, caCert: 'ca' }, formerPeerPorts: ['closed', 'closed'] }
const ALL_RESET: Change = { ...RESET, ...OTHERS_STOPPED }
const WITH_DATA: Change = { urlsWithData: ['https://10.0.0.2:9443'] }
const REJOINER: Change = { ...NO_DATA, ...NO_UNIT, record: { ...VOTER, role: 'rejoiner' } }
const NEVER_HAD_ACCOUNT: Change = { record: { ...VOTER, otherControllers: [], hadAccount: false } }

const TABLE: Readonly<Record<string, readonly [Change, InstallRefusal['reason'] | 'install' | 'install-as-new']>> = {
  'a stopped voter': [{}, 'install'],
  'a voter without a unit, as after a restore': [NO_UNIT, 'install'],
  'a voter whose record is read-only': [{ recordError: 'm' }, 'install'],
  'a voter whose peers are down': [{ membership: MINORITY }, 'NoQuorum'],
  'a member that was removed': [{ membership: { kind: 'removed', memberId: 'a1' } }, 'MemberRemoved'],

  'a changed data-dir': [{ data: { kind: 'elsewhere', path: '/w' } }, 'WalElsewhere'],
  'a changed data directory of k0s, after a reset of that directory':
    [{ ...RESET, data: { kind: 'elsewhere', path: '/w' } }, 'WalElsewhere'],
  'a database without a WAL': [{ data: { kind: 'database-only', path: '/d' } }, 'WalMissing'],
  'a separate WAL that a reset has left': [{ ...RESET, data: { kind: 'wal-only', path: '/w' } }, 'WalAlone'],
  'data that cannot be inspected': [{ ...NEW_HOST, data: { kind: 'unknown', message: 'm' } }, 'DataUnknown'],
  'a change to kine': [{ data: { kind: 'unused' } }, 'StorageChanged'],
  'a change to kine after a reset': [{ ...RESET, data: { kind: 'unused' } }, 'install'],

  'only the CA keys are left': [NO_DATA, 'DataMissing'],
  'only the CA keys are left, on a host without a unit that never had the account':
    [{ ...RESET, ...NEVER_HAD_ACCOUNT, hasCa: true }, 'DataMissing'],
  'a former voter whose rejoin has not completed': [REJOINER, 'DataMissing'],
  'a late disk': [NO_FILES, 'DataMissing'],
  'a late disk, and the unit was removed': [{ ...NO_FILES, ...NO_UNIT }, 'DataMissing'],
  'a late disk, and the unit was created again': [{ ...NO_FILES, ...NEW_UNIT }, 'DataMissing'],
  'a late disk, and the old token': [{ ...NO_FILES, token: OLD_TOKEN }, 'TokenUnchanged'],
  'a late disk, and a token that k0sctl has overwritten': [{ ...NO_FILES, token: UNUSABLE }, 'TokenUnusable'],
  'a late disk, and a token that k0s would ignore': [{ ...NO_FILES, token: { kind: 'ignored' } }, 'TokenIgnored'],
  'a late disk, and no record': [{ ...NO_FILES, record: undefined }, 'RecordMissing'],
  'a late disk, on a host that never had the accounts': [{ ...NO_FILES, hasAccount: false }, 'DataMissing'],
  'a former voter with a new token': [{ ...NO_DATA, token: NEW_TOKEN }, 'install'],
  'a former voter with a new token, whose record is read-only':
    [{ ...NO_DATA, token: NEW_TOKEN, recordError: 'm' }, 'RecordUnwritable'],

  'lost data, while another controller serves': [{ ...NO_DATA, ...SERVED }, 'install'],
  'a lost disk, while another controller serves': [{ ...NO_FILES, ...NO_UNIT, ...SERVED }, 'install'],
  'an overwritten token, while another controller serves': [{ ...NO_DATA, ...SERVED, token: UNUSABLE }, 'install'],
  'the old token, while another controller serves': [{ ...NO_DATA, ...SERVED, token: OLD_TOKEN }, 'install'],
  'an incomplete rejoin, while another controller serves': [{ ...REJOINER, ...SERVED }, 'install'],
  'an only controller\'s late disk, while a new host serves': [{ ...NO_FILES, ...ALONE, ...SERVED }, 'DataMissing'],
  'a lost record, while another controller serves': [{ ...NO_DATA, ...SERVED, record: undefined }, 'RecordMissing'],
  'a database, while another controller serves':
    [{ ...SERVED, data: { kind: 'database-only', path: '/d' } }, 'WalMissing'],
  'data elsewhere, while another controller serves':
    [{ ...SERVED, data: { kind: 'elsewhere', path: '/w' } }, 'WalElsewhere'],
  'a change to kine, while another controller serves': [{ ...SERVED, data: { kind: 'unused' } }, 'StorageChanged'],

  'the reset of an only controller': [{ ...RESET, ...ALONE }, 'install-as-new'],
  'the reset of an only controller, and an uploaded CA': [{ ...RESET, ...ALONE, hasCa: true }, 'install-as-new'],
  'an only controller whose reset has missed its data': [{ ...RESET, ...ALONE, data: { kind: 'member' } }, 'install'],
  'an only controller whose reset has left a WAL':
    [{ ...RESET, ...ALONE, data: { kind: 'elsewhere', path: '/w' } }, 'WalElsewhere'],
  'an only controller with a late disk, and no unit': [{ ...NO_FILES, ...NO_UNIT, ...ALONE }, 'DataMissing'],
  'an only controller with a late disk, and no account': [{ ...NO_FILES, ...ALONE, hasAccount: false }, 'DataMissing'],
  'an only controller whose accounts are unreadable': [{ ...RESET, ...ALONE, hasAccount: undefined }, 'DataMissing'],
  'a late disk and no unit, on a host that never had the account': [{ ...RESET, ...NEVER_HAD_ACCOUNT }, 'DataMissing'],
  'an only controller with a late disk, and a new unit': [{ ...NO_FILES, ...NEW_UNIT, ...ALONE }, 'DataMissing'],

  'the reset of every controller': [ALL_RESET, 'install-as-new'],
  'the reset of every controller, and a new CA': [{ ...ALL_RESET, hasCa: true }, 'install-as-new'],
  'a reset beside a stopped controller that has data': [{ ...ALL_RESET, ...WITH_DATA }, 'OthersHaveData'],
  'a reset beside a serving controller that has data': [{ ...ALL_RESET, ...WITH_DATA, ...SERVED }, 'install'],
  'a reset beside an etcd without quorum': [{ ...ALL_RESET, formerPeerPorts: ['closed', 'open'] }, 'install'],
  'a reset beside a silent host': [{ ...ALL_RESET, formerPeerPorts: ['closed', 'unknown'] }, 'install'],
  'a reset, and no former peer was tried': [{ ...ALL_RESET, formerPeerPorts: [] }, 'install'],
  'a reset, while the cluster serves on other hosts': [{ ...ALL_RESET, ...SERVED }, 'install'],
  'a reset, and only the address in a token is known': [{ ...ALL_RESET, record: VOTER }, 'install'],
  'a late disk and no unit, while the others are stopped':
    [{ ...NO_FILES, ...NO_UNIT, ...OTHERS_STOPPED }, 'DataMissing'],

  'k0s reset': [RESET, 'install'],
  'k0s reset, and an uploaded CA': [{ ...RESET, hasCa: true }, 'install'],
  'k0s reset, and nothing known about other controllers': [{ ...RESET, record: { role: 'voter' } }, 'install'],
  'k0s reset, and no record': [{ ...RESET, record: undefined }, 'install'],
  'k0s reset, and k0s install with the old token': [{ ...NO_FILES, ...NEW_UNIT, token: OLD_TOKEN }, 'install'],

  'a new host': [{ ...NEW_HOST, ...NO_UNIT }, 'install'],
  'a new host whose token has not been written yet': [{ ...NEW_HOST, token: UNUSABLE }, 'install'],
  'a new host with its own CA': [{ ...NEW_HOST, hasCa: true }, 'install'],
  'a new host whose record is read-only': [{ ...NEW_HOST, recordError: 'm' }, 'install'],
  'a new host with its own CA, whose record is read-only':
    [{ ...NEW_HOST, hasCa: true, recordError: 'm' }, 'install'],
  'a new host with its own CA, and an overwritten token': [{ ...NEW_HOST, hasCa: true, token: UNUSABLE }, 'install'],
  'a waiting joiner': [JOINER, 'install'],
  'a waiting joiner whose record is read-only': [{ ...JOINER, recordError: 'm' }, 'install'],
  'a joiner without a unit that has the CA files': [{ ...JOINER, ...NO_UNIT, token: { kind: 'none' } }, 'install'],
  'a joiner without a unit that has received nothing':
    [{ ...JOINER, ...NO_FILES, ...NO_UNIT, token: { kind: 'none' } }, 'install']
}

for (const [history, [change, expected]] of Object.entries(TABLE)) {
  t.test(`the installer's decision for ${history} is ${expected}`, async t => {
    const decision = decideK0sInstall({ ...STOPPED_VOTER, ...change })
    t.equal(decision.kind === 'refuse' ? decision.reason : decision.kind, expected)
  })
}

t.test('an install that succeeds reports a start that the guard would refuse', async t => {
  t.has(decideK0sInstall({ ...STOPPED_VOTER, ...NO_DATA, ...SERVED }), { startRefusal: { reason: 'DataMissing' } })
  t.strictSame(decideK0sInstall({ ...STOPPED_VOTER, ...JOINER }), { kind: 'install' })
  t.strictSame(decideK0sInstall({ ...STOPPED_VOTER, ...RESET, record: undefined }), { kind: 'install' })
})

t.test('refused flags are assumed for the next start, unless they name another, empty directory', async t => {
  const record = { role: 'voter', storageFlags: ['--data-dir=/data/k0s'] } as const
  const cases: Array<[history: string, flags: string[], isDataDirEmpty: boolean, isAssumed: boolean]> = [
    ['another storage', ['--data-dir=/data/k0s', '--single'], false, true],
    ['another configuration, and a late disk', ['--data-dir=/data/k0s/', '--config=/etc/other.yaml'], true, true],
    ['a directory that may contain the data', ['--data-dir=/data'], false, true],
    ['a mistyped directory', ['--data-dir=/data/k0'], true, false],
    ['the default directory', [], true, false]
  ]
  for (const [history, storageFlags, isDataDirEmpty, isAssumed] of cases) {
    const expected = isAssumed ? { ...record, storageFlags } : record
    t.strictSame(recordRefusal(record, { storageFlags, isDataDirEmpty }), expected, history)
  }
})

const REFUSALS = Object.values(TABLE)
  .map(([change]) => decideK0sInstall({ ...STOPPED_VOTER, ...change }))
  .filter(decision => decision.kind === 'refuse')

function formatLines (refusal: InstallRefusal, change: Partial<RefusedHost> = {}): string[] {
  const storageFlags = ['--data-dir=/srv/k0s']
  const host = { k0sDir: '/srv/k0s', hasUnit: true, storageFlags, askedUrls: OTHERS, ...change }
  return formatBlock(explainInstallRefusal(refusal, host)).split('\n')
}

t.test('k0sctl shows the whole summary of every refusal', async t => {
  const summaries = REFUSALS.map(refusal => `${ERROR_PREFIX}${formatLines(refusal)[0]}`)
  t.same(summaries.filter(summary => summary.length > K0SCTL_ERROR_LENGTH), [])
})

t.test('no summary advises a step that can create a cluster or delete data', async t => {
  const summaries = REFUSALS.map(refusal => formatLines(refusal)[0] ?? '')
  t.same(summaries.filter(summary => /restore|reset|uninstall|bootstrap|by hand/i.test(summary)), [])
})

t.test('a controller with data is not told to rejoin or reset while it may have the last copy', async t => {
  const lines = formatLines({ kind: 'refuse', reason: 'NoQuorum', absentUrls: OTHERS })
  t.match(lines[0], 'last copy')
  t.notMatch(lines.join(' '), /rejoin/i)
  t.match(lines.join(' '), '"Compare the data"')
  t.match(formatLines({ kind: 'refuse', reason: 'MemberRemoved', memberId: 'a1' })[2], '"Compare the data"')
  t.same(REFUSALS.flatMap(refusal => formatLines(refusal)).filter(line => line.includes('k0s reset')), [])
})

t.test('a refusal names the flags that it has assumed', async t => {
  const text = formatLines({ kind: 'refuse', reason: 'DataMissing' }, { hasUnit: false }).join('\n')
  t.match(text, '"k0s controller --data-dir=/srv/k0s", as in its removed unit')
})

t.test('a sandbox keeps the guard from its record, unless the directory or a parent is excepted', async t => {
  const cases: Array<[directives: string, isProtected: boolean]> = [
    ['', false],
    ['ProtectSystem=yes', false],
    ['ProtectSystem=full', true],
    ['ProtectSystem=strict\nReadWritePaths=/var/lib /etc/lock', true],
    ['ProtectSystem=strict\nReadWritePaths=/var/lib -/etc/lockkeeper/k0s', false],
    ['ProtectSystem=full\nReadWritePaths=/etc/', false],
    ['ProtectSystem=full\nProtectSystem=no', false]
  ]
  for (const [text, isProtected] of cases) {
    t.equal(protectsEtcDirectory([{ path: '', text }], '/etc/lockkeeper/k0s'), isProtected, text)
  }
})
