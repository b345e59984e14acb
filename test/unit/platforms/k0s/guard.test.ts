/** Tests the guard on directories, and its drop-in in a shell. test/integration/k0s-guard.test.ts adds real data. */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { encodeJoinToken } from '../../../../src/api/tokens/join-token.ts'
import { ERROR_PREFIX } from '../../../../src/lib/errors.ts'
import { effectiveValues, splitCommandLine } from '../../../../src/lib/unit-file.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { guardStart } from '../../../../src/platforms/k0s/guard.ts'
import { formatRefusal } from '../../../../src/platforms/k0s/refusals.ts'
import type { K0sStartDecision } from '../../../../src/platforms/k0s/rules.ts'
import { K0S_GUARD_DROP_IN } from '../../../../src/platforms/systemd/assets.ts'
import { requireGuardable } from '../../../../src/platforms/systemd/preflight/k0s.ts'
import { findRenamedCaKey } from '../../../../src/server/k0s/path-files.ts'
import { GUARD_DIR, readStartRecord } from '../../../../src/server/k0s/record.ts'
import { expandVariables } from '../../../../src/server/k0s/unit.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const { cert: ca } = await createCa('kubernetes-ca')
const TOKEN = encodeJoinToken({ server: 'https://10.0.0.1:9443', ca, bearer: 'abcdef.0123456789abcdef' })
const NEW_TOKEN = encodeJoinToken({ server: 'https://10.0.0.1:9443', ca, bearer: 'ghijkl.0123456789abcdef' })
const WAL = 'k0s/etcd/member/wal/0.wal'
const CA_FILES = { 'k0s/pki/ca.crt': 'certificate', 'k0s/pki/ca.key': 'key' }
const OLD_K0S = { 'bin/k0s': '#!/bin/sh\necho v1.28.14+k0s.0' }
const NEW_K0S = { 'bin/k0s': '#!/bin/sh\necho v1.36.3+k0s.2' }
/** What the installer leaves on a new host. */
const INSTALLED_FILES = { 'records/last-start.json': '{ "role": "none" }', 'k0s.yaml': '', ...OLD_K0S }

interface Host {
  readonly root: string
  readonly write: (files: Readonly<Record<string, string>>) => void
  readonly remove: (path: string) => void
  readonly list: (path: string) => string[]
  /** Runs the guard for `k0s controller` with these arguments. */
  readonly start: (args?: readonly string[], environment?: NodeJS.ProcessEnv) => Promise<K0sStartDecision>
}

function createHost (t: Test, initialFiles: Readonly<Record<string, string>> = {}): Host {
  const root = scratchDirectory(t)
  const host: Host = {
    root,
    write (files) {
      for (const [name, content] of Object.entries(files)) {
        mkdirSync(dirname(join(root, name)), { recursive: true })
        writeFileSync(join(root, name), content, { mode: 0o755 })
      }
    },
    remove: path => rmSync(join(root, path), { recursive: true }),
    list: path => readdirSync(join(root, path)).sort(),
    async start (args = [], environment = {}) {
      const command = [`${root}/bin/k0s`, 'controller', `--data-dir=${root}/k0s`, `--config=${root}/k0s.yaml`, ...args]
      const start = { command: expandVariables(command, environment), environment, installation: undefined }
      const verdict = await guardStart(start, { recordDir: `${root}/records`, log: () => undefined })
      return verdict.decision
    }
  }
  host.write({ ...INSTALLED_FILES, ...initialFiles })
  return host
}

t.test('a first controller keeps its own CA files, and may fail to start any number of times', async t => {
  const host = createHost(t, CA_FILES)
  for (let attempt = 0; attempt < 2; attempt++) t.same(await host.start(), { kind: 'bootstrap' })
  t.same(host.list('k0s/pki'), ['ca.crt', 'ca.key'])
})

t.test('renames the leftovers of a failed join, and keeps one copy of the CA key', async t => {
  const host = createHost(t, { 'k0s/etcd/member/snap/db': '' })
  for (let attempt = 0; attempt < 2; attempt++) {
    host.write(CA_FILES)
    t.same(await host.start([TOKEN]), { kind: 'join' })
  }
  t.match(host.list('k0s/pki').join(' '), /^ca\.crt ca\.key\.aside-\w+$/)
  t.match(host.list('k0s/etcd').join(' '), /^member\.aside-\S+$/)
})

t.test('leaves the CA key in place on a version that does not take it as proof of a join', async t => {
  const host = createHost(t, { ...CA_FILES, ...NEW_K0S })
  t.same(await host.start([TOKEN]), { kind: 'join' })
  t.same(host.list('k0s/pki'), ['ca.crt', 'ca.key'])
})

t.test('a voter whose disk is late is left untouched, and starts once the disk is there', async t => {
  const host = createHost(t, { ...CA_FILES, [WAL]: '' })
  await host.start([TOKEN])
  host.remove('k0s/etcd/member')
  for (let attempt = 0; attempt < 2; attempt++) t.has(await host.start([TOKEN]), { reason: 'TokenUnchanged' })
  t.same(host.list('k0s/pki'), ['ca.crt', 'ca.key'])
  host.write({ [WAL]: '' })
  t.same(await host.start([TOKEN]), { kind: 'restart' })
})

t.test('a voter that has lost its data rejoins with a new token, however many attempts that takes', async t => {
  const host = createHost(t, { [WAL]: '' })
  await host.start([TOKEN])
  host.remove('k0s')
  for (let attempt = 0; attempt < 2; attempt++) t.same(await host.start([NEW_TOKEN]), { kind: 'join' })
})

t.test('the old token is not new in another file, or with the address of another controller', async t => {
  const token = encodeJoinToken({ server: 'https://10.0.0.2:9443', ca, bearer: 'abcdef.0123456789abcdef' })
  const host = createHost(t, { [WAL]: '', token })
  await host.start([TOKEN])
  host.remove('k0s')
  t.has(await host.start([`--token-file=${host.root}/token`]), { reason: 'TokenUnchanged' })
})

t.test('the drop-in keeps its pointer until the key is back, and follows no link', async t => {
  const host = createHost(t, CA_FILES)
  await host.start([TOKEN])
  const pointer = `${host.root}/records/renamed-key`
  const renamedKey = readFileSync(pointer, 'utf8').trim()
  rmSync(renamedKey)
  runDirective(host, 'ExecStopPost')
  t.ok(existsSync(pointer), 'the disk may not be mounted')

  host.write({ 'elsewhere/file': '', [renamedKey.slice(host.root.length)]: 'key' })
  symlinkSync(`${host.root}/elsewhere`, `${host.root}/k0s/pki/ca.key`)
  runDirective(host, 'ExecStopPost')
  t.same(host.list('elsewhere'), ['file'])

  host.write({ 'records/renamed-key': `${host.root}/elsewhere/file\n` })
  runDirective(host, 'ExecStopPost')
  t.same(host.list('elsewhere'), ['file'], 'it moves only a renamed CA key')
})

t.test('the drop-in puts the CA key back without Lockkeeper, because k0s would generate another CA', async t => {
  for (const directive of ['ExecStartPre', 'ExecStopPost']) {
    const host = createHost(t, CA_FILES)
    await host.start([TOKEN])
    runDirective(host, directive)
    t.same(host.list('k0s/pki'), ['ca.crt', 'ca.key'])
    t.notOk(host.list('records').includes('renamed-key'))

    await host.start([TOKEN])
    host.write({ 'k0s/pki/ca.key': 'downloaded' })
    runDirective(host, directive)
    t.equal(readFileSync(`${host.root}/k0s/pki/ca.key`, 'utf8'), 'downloaded')
    t.notOk(host.list('records').includes('renamed-key'))
  }
})

t.test('a new data-dir does not make the existing data a leftover', async t => {
  const host = createHost(t, { [WAL]: '', 'k0s/etcd/member/snap/db': 'data' })
  host.write({ 'k0s.yaml': `spec: { storage: { etcd: { extraArgs: { data-dir: ${host.root}/data } } } }` })
  t.has(await host.start([TOKEN]), { reason: 'WalMissing', path: `${host.root}/k0s/etcd/member` })
  t.equal(runDropIn(host, undefined), false, 'nor does the shell test accept its WAL')
})

t.test('a member with another data-dir does not join again', async t => {
  const host = createHost(t, { ...CA_FILES, 'data/member/wal/0.wal': '', 'data/member/snap/db': 'data' })
  host.write({ 'k0s.yaml': `spec: { storage: { etcd: { extraArgs: { data-dir: ${host.root}/data } } } }` })
  t.same(await host.start([TOKEN]), { kind: 'restart' })
  t.same(host.list('k0s/etcd/member/snap'), ['db'])
})

t.test('a joiner whose token is dropped from the unit does not bootstrap', async t => {
  const host = createHost(t)
  await host.start([TOKEN])
  t.has(await host.start(), { reason: 'TokenNeeded' })
})

t.test('a member does not bootstrap after it has lost all of k0s\'s files, or on kine', async t => {
  const host = createHost(t, { [WAL]: '' })
  t.same(await host.start(), { kind: 'restart' })
  t.has(await host.start(['--single']), { reason: 'StorageChanged' })
  host.remove('k0s')
  t.has(await host.start(), { reason: 'DataMissing' })
})

t.test('a member neither bootstraps nor rejoins in another directory, however often systemd retries', async t => {
  const host = createHost(t, { [WAL]: '' })
  await host.start()
  const flag = `--data-dir=${host.root}/other`
  for (const args of [[flag], [flag, TOKEN]]) t.has(await host.start(args), { reason: 'WalElsewhere' })
  host.remove('k0s/etcd/member/wal')
  t.same(await host.start([flag, TOKEN]), { kind: 'join' })
})

t.test('a disk that is not mounted is not taken for a new host', async t => {
  for (const [link, reason] of [['records', 'RecordMissing'], ['k0s/etcd', 'DataUnknown']] as const) {
    const host = createHost(t, { ...CA_FILES, 'k0s/etcd/file': '' })
    host.remove(link)
    symlinkSync(`${host.root}/unmounted`, join(host.root, link))
    t.has(await host.start(), { reason })
  }
})

const UNWRITABLE = { 'records/wal-dir/in-the-way': '' }

t.test('a member starts even if the guard cannot save its state', async t => {
  t.same(await createHost(t, { [WAL]: '', ...UNWRITABLE }).start(), { kind: 'restart' })
})

t.test('a controller without data does not start if the guard cannot save its state', async t => {
  for (const args of [[], [TOKEN]]) t.has(await createHost(t, UNWRITABLE).start(args), { reason: 'RecordUnwritable' })
})

t.test('an uninstall finds a renamed CA key, unless k0s has downloaded it again', async t => {
  const host = createHost(t, CA_FILES)
  await host.start([TOKEN])
  t.has(await findRenamedCaKey(`${host.root}/records`), { path: `${host.root}/k0s/pki/ca.key` })
  host.write(CA_FILES)
  t.equal(await findRenamedCaKey(`${host.root}/records`), undefined)
})

t.test('the installer refuses a controller whose next start the guard would not understand', async t => {
  const { root } = createHost(t, { [WAL]: '', 'k0s.yaml': '' })
  const running = ['k0s', 'controller', `--data-dir=${root}/k0s`, `--config=${root}/k0s.yaml`]
  const check = async (command: string[], hasWal = true): Promise<void> => requireGuardable({
    unit: { file: { path: 'unit', text: '' }, template: command, command, environment: {}, isGuarded: false },
    state: { status: 'running', invocationId: 'a', pid: 1, needsReload: false },
    paths: { k0sDir: `${root}/k0s`, etcdDir: `${root}/k0s/etcd`, walDir: `${root}/k0s/etcd/member/wal` },
    hasWal,
    isResponding: true,
    isMemberRunning: true
  })
  await t.resolves(check(running))
  await t.rejects(check(running, false), /k0s is running, but .* has no WAL/)
  await t.rejects(check([...running, `--data-dir=${root}/other`]), /the next start of k0s would not use it/)
  await t.rejects(check(['/opt/start-k0s']), /without a script/)
  writeFileSync(`${root}/k0s.yaml`, 'spec: { storage: { etcd: { extraArgs: { config-file: /etc/etcd.yaml } } } }')
  await t.rejects(check(running), /without its config-file flag/)
})

t.test('finds a WAL outside the data directory, and records it for the shell test', async t => {
  const host = createHost(t, { ...CA_FILES, 'wal/0.wal': '', 'k0s/etcd/member/snap/db': 'data' })
  t.has(await host.start([TOKEN]), { reason: 'WalMissing' })
  host.write({ 'k0s.yaml': `spec: { storage: { etcd: { extraArgs: { wal-dir: ${host.root}/wal } } } }` })
  t.same(await host.start([TOKEN]), { kind: 'restart' })
  t.equal(readFileSync(`${host.root}/records/wal-dir`, 'utf8'), `${host.root}/wal\n`)
})

t.test('records the flags that locate the data, even at a refused start, but no token', async t => {
  const host = createHost(t, { [WAL]: '' })
  const readRecord = async (): Promise<unknown> => readStartRecord(`${host.root}/records`)
  const storageFlags = [`--data-dir=${host.root}/k0s`, `--config=${host.root}/k0s.yaml`]
  await host.start([TOKEN])
  const record = await readRecord() as object
  t.hasStrict(record, { storageFlags })
  t.has(await host.start(['--single', NEW_TOKEN]), { reason: 'StorageChanged' })
  t.strictSame(await readRecord(), { ...record, storageFlags: [...storageFlags, '--single'] })
})

t.test('records a refused data directory that contains the data behind a link, but no empty one', async t => {
  const host = createHost(t, { [`disk/${WAL}`]: '' })
  symlinkSync(`${host.root}/disk/k0s`, `${host.root}/k0s`)
  const readDataDirFlag = async (): Promise<unknown> =>
    (await readStartRecord(`${host.root}/records`))?.storageFlags?.[0]
  await host.start()
  t.has(await host.start([`--data-dir=${host.root}/typo`]), { reason: 'WalElsewhere' })
  t.equal(await readDataDirFlag(), `--data-dir=${host.root}/k0s`)
  t.has(await host.start([`--data-dir=${host.root}/disk`]), { reason: 'WalElsewhere' })
  t.equal(await readDataDirFlag(), `--data-dir=${host.root}/disk`)
})

t.test('a separate WAL does not make k0s start without its database or its CA', async t => {
  for (const files of [CA_FILES, { 'k0s/etcd/member/snap/db': 'data' }]) {
    const host = createHost(t, { ...files, 'wal/0.wal': '' })
    host.write({ 'k0s.yaml': `spec: { storage: { etcd: { extraArgs: { wal-dir: ${host.root}/wal } } } }` })
    const before = host.list('k0s')
    t.has(await host.start([TOKEN]), { reason: 'WalAlone', path: `${host.root}/wal` })
    t.same(host.list('k0s'), before)
  }
})

t.test('with an unreadable configuration, only a member starts', async t => {
  const host = createHost(t, { [WAL]: '' })
  await host.start()
  host.write({ 'k0s.yaml': 'spec: {' })
  t.same(await host.start(), { kind: 'restart' })
  host.remove(WAL)
  t.has(await host.start([TOKEN]), { reason: 'DataUnknown' })
})

t.test('finds a token wherever k0s does, and only there', async t => {
  const host = createHost(t, { token: `${TOKEN}\n`, blanked: '# overwritten by k0sctl after join\n' })
  t.has(await host.start(['--token-file', `${host.root}/token`]), { kind: 'join' })
  t.has(await host.start(['$FLAGS'], { FLAGS: `--token-file=${host.root}/token` }), { kind: 'join' })
  t.has(await host.start([`--token-file=${host.root}/blanked`]), { token: { kind: 'unusable' } })
  t.has(await host.start([`--token-file=${host.root}/missing`]), { token: { kind: 'unusable' } })
  host.write({ 'bin/k0s': '#!/bin/sh\necho "K0S_TOKEN=[token] k0s controller"' })
  t.has(await host.start([], { K0S_TOKEN: TOKEN }), { kind: 'join' })
  host.write({ 'bin/k0s': '#!/bin/sh\necho "k0s controller [join-token]"' })
  t.has(await host.start([], { K0S_TOKEN: TOKEN }), { token: { kind: 'ignored' } })
})

/** Runs the drop-in's commands for a directive, and reports whether they all succeed. */
function runDirective (host: Host, directive: string): boolean {
  const text = K0S_GUARD_DROP_IN
    .replaceAll('/usr/local/bin', `${host.root}/bin`)
    .replaceAll(GUARD_DIR, `${host.root}/records`)
    .replaceAll('/var/lib/k0s', `${host.root}/k0s`)
  return effectiveValues([{ path: '', text }], directive).every(line => {
    const [program = '', ...args] = splitCommandLine(line.replace(/^-/, ''))
    return spawnSync(program, args, { stdio: 'ignore' }).status === 0
  })
}

/** Runs the drop-in with another Lockkeeper, and reports whether k0s would start. */
function runDropIn (host: Host, lockkeeper: string | undefined): boolean {
  if (lockkeeper !== undefined) host.write({ 'bin/lockkeeper': lockkeeper })
  return runDirective(host, 'ExecStartPre')
}

t.test('the drop-in follows a verdict', async t => {
  const refusal = ERROR_PREFIX + formatRefusal({ kind: 'refuse', reason: 'DataMissing' }, '/var/lib/k0s')
  t.equal(runDropIn(createHost(t), '#!/bin/sh\necho allow'), true)
  t.equal(runDropIn(createHost(t, { [WAL]: '' }), `#!/bin/sh\ncat <<'END'\n${refusal}\nEND`), false)
})

t.test('with a damaged Lockkeeper, k0s starts exactly if it has a WAL', async t => {
  for (const lockkeeper of [undefined, '', '#!/bin/sh\nexit 3', '#!/bin/sh\nkill -KILL $$']) {
    t.equal(runDropIn(createHost(t, { 'k0s/etcd/member/snap/db': '' }), lockkeeper), false)
    t.equal(runDropIn(createHost(t, { [WAL]: '' }), lockkeeper), true)
    const host = createHost(t, { 'my wal/0.wal': '' })
    host.write({ 'records/wal-dir': `${host.root}/my wal\n` })
    t.equal(runDropIn(host, lockkeeper), true)
  }
})
