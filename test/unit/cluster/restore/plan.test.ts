/** The steps of a restore, with real files, but with a fake host and a fake network. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { chooseOnSilence, listNamedIds } from '../../../../src/cli/commands/restore.ts'
import type { PlanContext } from '../../../../src/cluster/plan/context.ts'
import type { Plan } from '../../../../src/cluster/plan/plan.ts'
import { applyStep, runTransaction } from '../../../../src/cluster/plan/transaction.ts'
import { PLAIN_HOST } from '../../../../src/cluster/restore/host.ts'
import type { RestoreHost, RestoreTools } from '../../../../src/cluster/restore/host.ts'
import { checkReplayVersion } from '../../../../src/cluster/restore/new-member.ts'
import type { RestoreRequest } from '../../../../src/cluster/restore/request.ts'
import * as source from '../../../../src/cluster/restore/source.ts'
import type { RestoreSpec } from '../../../../src/cluster/restore/stage.ts'
import type { KnownCluster, SurveyedCluster } from '../../../../src/cluster/restore/survey.ts'
import { parseVersion } from '../../../../src/etcd/version.ts'
import { readFence, saveRecords } from '../../../../src/member/fencing/files.ts'
import * as orders from '../../../../src/member/fencing/orders.ts'
import { signRecord } from '../../../../src/member/fencing/records.ts'
import { readRestoreRecord, writeRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { fenceMember } from '../../../../src/member/fencing/stop-member.ts'
import { writeClusterCache } from '../../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import * as disk from '../../../../src/member/storage/disk.ts'
import { writePair } from '../../../../src/pki/files.ts'
import { locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { claimArbiter } from '../../../../src/platforms/kubernetes/arbiter.ts'
import type { RestoreClaim } from '../../../../src/platforms/kubernetes/arbiter.ts'
import { isOutsideRelease } from '../../../../src/platforms/kubernetes/pod.ts'
import { SYSTEMD_REMEDIES } from '../../../../src/platforms/systemd/platform.ts'
import { mockSource } from '../../support/mock-source.ts'
import { disableDns } from '../../support/no-dns.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { ca, createMember, member, otherCa, signed, writeData } from '../../member/fixtures.ts'
import { cluster, M1, M2, M3, RELEASE, responding } from './facts.ts'

type Planner = typeof import('../../../../src/cluster/restore/plan.ts')

/** Loaded by the first test that needs it. */
let planner: Planner | undefined

const CONTEXT: PlanContext = { signal: new AbortController().signal, onEvent: () => undefined }
const RESTORED = { ...member, clusterId: 'b' }
/** No host has an address in this range (RFC 5737). */
const MISSING_URL = 'https://203.0.113.7:2380'
const SILENT = cluster({ ca })
const LEADERLESS = cluster({ ca, running: [responding(M2)] })
const SERVING = cluster({ ca, running: [responding(M2)], quorum: 'present' })
/** A concurrent restore, whose peer URL is lower. */
const RIVAL = cluster({ ca, clusterId: 'c', running: [responding('https://m0:2380')], quorum: 'present' })
const BACKUP = {
  format: 'archive', id: 'backup', clusterId: 'a', members: [M1, M2, M3], peerUrls: [M1, M2, M3], servers: [],
  cas: { ca, clusterCa: { ...otherCa, saKey: '', saPub: '' } }, settings: {}, databaseBytes: 0, history: []
}
const PRODUCTION = 'https://production:2380'
/** A backup of another cluster with the same CA. */
const UNRELATED = {
  clusterId: 'f', members: [PRODUCTION], peerUrls: [PRODUCTION], servers: [PRODUCTION],
  history: [{ ...signed('e', 'f', 1), peerUrl: PRODUCTION }], settings: { 'external-url': 'https://production' }
}

/** A host with a member of cluster `a`, on which a backup of that cluster is restored as cluster `b`. */
class Site {
  /** What the next survey finds. */
  clusters: SurveyedCluster[] = [LEADERLESS]
  /** What has been done to this member and to the others, in order. */
  readonly actions: string[] = []
  /** How the backup differs from {@link BACKUP}. */
  backup = {}
  hasMember = true
  /** The data of another etcd, if it has changed since it was imported. */
  newerImport: object | undefined
  claim: RestoreClaim | undefined
  peerDomain: string | undefined
  flags: RestoreHost['flags'] = { peerUrl: M1 }
  /** The clusters that the last survey was given, and what the last restore staged. */
  surveyed: readonly KnownCluster[] = []
  staged: RestoreSpec | undefined
  onStart = async (): Promise<unknown> => undefined
  onBackup = async (): Promise<unknown> => undefined
  removeLeftovers = async (): Promise<void> => undefined
  readonly memberDir: MemberDir

  constructor (path: string) {
    this.memberDir = new MemberDir(path)
  }

  async plan (request: Partial<RestoreRequest> = {}): Promise<Plan> {
    const { memberDir, actions, claim, peerDomain } = this
    const stage: RestoreTools['stage'] = async spec => {
      const { request, targets, predecessorId } = spec
      this.staged = spec
      await writeData((await createMember(memberDir.restoreStagingDir(), RESTORED)).path, 'new')
      const record = { request, targets, predecessorId, clusterId: 'b', revision: 1, issuedAtMs: 0 }
      await writeRestoreRecord(memberDir.restoreStagingDir(), record)
    }
    const start = async (): Promise<void> => {
      actions.push('start')
      await this.onStart()
    }
    const host = {
      ...PLAIN_HOST,
      ...claim && { arbiter: claimArbiter(claim, 'peers') },
      ...peerDomain !== undefined && { isOutside: (url: string) => isOutsideRelease(peerDomain, url) },
      memberDir,
      wording: {},
      remedies: SYSTEMD_REMEDIES,
      flags: this.flags,
      etcdFlags: [],
      check: async () => undefined,
      openImport: async () => this.newerImport,
      hasMember: async () => this.hasMember,
      isStopped: async () => false,
      planTools: async () => ({ steps: [], etcd: {}, stage }),
      planStop: async () => [applyStep('stop', async () => { actions.push('stop') })],
      start,
      removeLeftovers: this.removeLeftovers
    } as unknown as RestoreHost
    const defaults = { newCa: false, pkiDir: undefined, isDrill: false, isForced: false, onSilence: 'refuse' } as const
    const lists = { keptTokenIds: [], namedIds: [] }
    return planner!.planRestore({ ...defaults, ...lists, keepCa: false, file: 'backup', host, ...request }, CONTEXT)
  }

  async restore (request: Partial<RestoreRequest> = {}): Promise<void> {
    await apply(await this.plan(request))
  }

  /** Makes this host a pod. */
  useClaim (take: RestoreClaim['take'] = async () => 1, idleUrls: readonly string[] = []): void {
    this.claim = { read: async () => ({ ...RELEASE, idleUrls, caCert: ca.cert, notices: [] }), take }
  }
}

let site: Site

async function createSite (t: Test, ...clusters: SurveyedCluster[]): Promise<void> {
  planner ??= await loadPlanner(t)
  disableDns(t)
  site = new Site((await createMember(new MemberDir(scratchDirectory(t)))).path)
  if (clusters.length > 0) site.clusters = clusters
}

async function apply ({ steps }: Plan): Promise<void> {
  await runTransaction(steps, CONTEXT)
}

async function fail (): Promise<never> {
  throw new Error('interrupted')
}

/** Records a delivery, unless it repeats an earlier one. */
const deliver = (action: string) => async (): Promise<never[]> => {
  if (!site.actions.includes(action)) site.actions.push(action)
  return []
}

/** Takes a subtest, because a mock on the root test would end the process that the unit test files share. */
async function loadPlanner (t: Test): Promise<Planner> {
  return mockSource<Planner>(t, 'cluster/restore/plan.ts', {
    'cluster/restore/source.ts': { ...source, openBackup: async () => ({ ...BACKUP, ...site.backup }) },
    'cluster/restore/survey.ts': {
      async surveyClusters (known: readonly KnownCluster[]) {
        site.surveyed = known
        return site.clusters
      },
      findUnverifiedMembers: async () => [],
      selectOwnUrls: async () => [M1]
    },
    'member/fencing/orders.ts': { ...orders, sendNotice: deliver('notice'), orderStop: deliver('order') },
    'member/etcd/check-config.ts': { checkEtcdConfig: async () => undefined },
    'cluster/bootstrap/trial.ts': { tryCas: async () => undefined },
    'member/storage/disk.ts': { ...disk, readFreeSpace: async () => ({ freeBytes: Infinity }) },
    'cluster/backup/schedule.ts': { backUpNow: async () => site.onBackup() },
    'cluster/backup/create.ts': {}
  })
}

t.test('--yes does not imply --assume-lost', async t => {
  t.equal(chooseOnSilence({ yes: true }), 'refuse')
  t.equal(chooseOnSilence({ assumeLost: true }), 'assume-lost')
})

t.test('--replace-cluster requires --force, and takes up to 16 clusters', async t => {
  const ids = Array.from({ length: 17 }, (_, index) => index.toString(16))
  t.strictSame(listNamedIds({}), [])
  t.strictSame(listNamedIds({ force: true, replaceCluster: ['a', 'b', 'a'] }), ['a', 'b'])
  t.equal(listNamedIds({ force: true, replaceCluster: ids.slice(1) }).length, 16)
  t.throws(() => listNamedIds({ force: true, replaceCluster: ids }), { code: 'InvalidUsage' })
  t.throws(() => listNamedIds({ replaceCluster: ['a'] }), { code: 'InvalidUsage' })
})

t.test('a restore sends a notice, and no order, before its member starts', async t => {
  await createSite(t)
  await site.restore()
  t.same(site.actions, ['stop', 'notice', 'start'])
  t.equal(await readRestoreRecord(site.memberDir), undefined)
})

t.test('a rerun after a power failure during the final backup resumes the restore', async t => {
  await createSite(t)
  let rerun: Plan | undefined
  site.onBackup = async () => { rerun = await site.plan({ isForced: true }) }
  await site.restore({ isForced: true })
  t.match(rerun?.preview?.[0], /^Finish the interrupted restore/)
})

for (const [name, isDrill] of [['a restore', false], ['a drill', true]] as const) {
  t.test(`${name} removes its rollback copies while a rerun would still resume it`, async t => {
    await createSite(t)
    site.hasMember = !isDrill
    const records: unknown[] = []
    site.removeLeftovers = async () => { records.push(await readRestoreRecord(site.memberDir)) }
    await site.restore({ isDrill })
    t.match(records, [{ clusterId: 'b' }])
    t.equal(await readRestoreRecord(site.memberDir), undefined)
  })
}

t.test('a serving cluster refuses a restore at preflight', async t => {
  await createSite(t, SERVING)
  await t.rejects(site.plan({ onSilence: 'assume-lost' }), { code: 'ClusterHasQuorum' })
})

t.test('a cluster that returns after preflight refuses it before the commit', async t => {
  await createSite(t)
  const plan = await site.plan()
  site.clusters = [SERVING]
  await t.rejects(apply(plan), { code: 'ClusterHasQuorum' })
  t.has(await readMemberFile(site.memberDir), { clusterId: 'a' })
})

t.test('silent members refuse a restore unless they are declared lost', async t => {
  await createSite(t, SILENT)
  await t.rejects(site.plan(), { code: 'MembersSilent' })
  await t.resolves(site.restore({ onSilence: 'assume-lost' }))
})

t.test('the prompt names the silent members', async t => {
  await createSite(t, SILENT)
  const plan = await site.plan({ onSilence: 'prompt' })
  t.match(plan.question, 'm2, m3')
  await t.resolves(apply(plan))
})

t.test('the prompt does not cover a member that falls silent later', async t => {
  await createSite(t)
  const plan = await site.plan({ onSilence: 'prompt' })
  site.clusters = [SILENT]
  await t.rejects(apply(plan), { code: 'MembersSilent' })
})

t.test('a restore keeps the peer URL of the local member, even one without certificates', async t => {
  await createSite(t)
  site.flags = {}
  await rm(locateMemberCas(site.memberDir).etcd.cert)
  await site.restore()
  t.has(site.staged?.identity, { peerUrl: M1 })
})

t.test('not even a forced restore picks another address if the host lacks that of its member', async t => {
  await createSite(t)
  await createMember(site.memberDir, { peerUrl: MISSING_URL })
  site.flags = {}
  await t.rejects(site.plan({ isForced: true }), { code: 'AddressMissing', message: '--peer-url' })
  site.flags = { peerUrl: M1 }
  await site.restore()
  t.has(site.staged?.identity, { peerUrl: M1 })
})

t.test('a restore is not resumed while the host lacks the address of the restored member', async t => {
  await createSite(t)
  site.flags = {}
  site.onStart = fail
  await t.rejects(site.restore())
  await createMember(site.memberDir, { ...RESTORED, peerUrl: MISSING_URL })
  await t.rejects(site.plan(), { code: 'AddressMissing' })
})

t.test('the data of a stopped member is compared with the other survivors before the commit', async t => {
  await createSite(t, cluster({ ca, running: [responding(M2, { revision: 2n })] }))
  await writeData(site.memberDir.path, 'old')
  const plan = await site.plan({ file: undefined, newCa: true })
  await t.rejects(apply(plan), { code: 'NewerMemberExists' })
  t.has(await readMemberFile(site.memberDir), { clusterId: 'a' })
})

t.test('a drill never replaces a member', async t => {
  await createSite(t)
  await t.rejects(site.plan({ isDrill: true }), { code: 'DataExists' })
})

t.test('a forced restore sends orders', async t => {
  await createSite(t, SILENT)
  await site.restore({ isForced: true })
  t.same(site.actions, ['stop', 'order', 'start'])
})

const FORCED_ON_SILENCE = { isForced: true, onSilence: 'assume-lost' } as const
const NAMED = { isForced: true, namedIds: ['a'] }

async function createSpare (t: Test, old: SurveyedCluster): Promise<void> {
  await createSite(t, old)
  site.hasMember = false
}

/** Interrupts a restore before it has contacted the old members. */
async function interruptAfterCommit (request: Partial<RestoreRequest>): Promise<void> {
  const plan = await site.plan(request)
  const commitIndex = plan.steps.findIndex(({ description }) => description === 'commit to the restore')
  await apply({ ...plan, steps: plan.steps.slice(0, commitIndex + 1) })
  site.hasMember = true
  site.actions.length = 0
}

t.test('a forced restore on a spare host orders a cluster to stop only if that is named', async t => {
  await createSpare(t, SERVING)
  await t.rejects(site.plan({ isForced: true }), { code: 'ClusterNotNamed' })
  site.onStart = async () => { site.clusters = [SILENT] }
  await site.restore(NAMED)
  t.same(site.actions, ['stop', 'order', 'start'])

  await createSpare(t, SILENT)
  await t.rejects(site.plan({ isForced: true }), { code: 'MembersSilent' })
  const plan = await site.plan(FORCED_ON_SILENCE)
  t.match(plan.preview?.join('\n'), 'Fence cluster a unless it is serving')
  await apply(plan)
  t.same(site.actions, ['stop', 'notice', 'start'])
})

t.test('a member that has left does not force its former cluster', async t => {
  await createSite(t, SERVING)
  await createMember(site.memberDir, { phase: 'left' })
  await t.rejects(site.plan({ isForced: true }), { code: 'ClusterNotNamed' })
})

t.test('a named cluster that has no effect is an error', async t => {
  await createSite(t, SERVING)
  await t.rejects(site.plan(NAMED), { code: 'InvalidUsage' }, 'its own')
  site.hasMember = false
  await t.rejects(site.plan({ ...NAMED, namedIds: ['a', 'f'] }), { code: 'InvalidUsage' }, 'an unknown one')
})

t.test('an unnamed cluster that returns after preflight refuses a forced restore', async t => {
  await createSpare(t, SILENT)
  const plan = await site.plan(FORCED_ON_SILENCE)
  site.clusters = [SERVING]
  await t.rejects(apply(plan), { code: 'ClusterNotNamed' })
  t.same(site.actions, ['stop'])
})

t.test('a resumed forced restore yields to an unnamed cluster that has returned', async t => {
  await createSpare(t, SILENT)
  await interruptAfterCommit(FORCED_ON_SILENCE)
  site.clusters = [SERVING]
  await t.rejects(site.restore(FORCED_ON_SILENCE), { code: 'ClusterHasQuorum' })
  t.same(site.actions, [])
})

t.test('a resumed forced restore stops the cluster that it names', async t => {
  await createSpare(t, SERVING)
  await interruptAfterCommit(NAMED)
  await t.rejects(site.plan({ ...NAMED, namedIds: ['f'] }), { code: 'InvalidUsage' })
  site.onStart = async () => { site.clusters = [SILENT] }
  await site.restore(NAMED)
  t.same(site.actions, ['order', 'start'])
})

t.test('a forced restore is resumed from a record that lists no foreign clusters', async t => {
  await createSite(t, SERVING)
  await createMember(site.memberDir, RESTORED)
  await writeData(site.memberDir.path, 'new')
  const request = '["backup",false,null,false,true,false]'
  const targets = [{ clusterId: 'a', ca, peerUrls: [M2], servers: [] }]
  await writeRestoreRecord(site.memberDir, { request, clusterId: 'b', revision: 1, issuedAtMs: 0, targets })
  site.onStart = async () => { site.clusters = [SILENT] }
  await site.restore({ isForced: true })
  t.same(site.actions, ['order', 'start'])
})

t.test('a restore that yields fences its own member', async t => {
  await createSite(t)
  site.onStart = async () => site.clusters.push(RIVAL)
  await t.rejects(site.restore(), { code: 'ClusterHasQuorum' })
  t.has(await readFence(site.memberDir, RESTORED), { cause: 'command', notice: { supersededBy: 'c' } })
})

t.test('a restore whose member has been fenced fails', async t => {
  await createSite(t)
  site.onStart = async () => fenceMember(site.memberDir, RESTORED,
    { notice: signed('b', 'c', 1), cause: 'notice' })
  await t.rejects(site.restore(), { code: 'ClusterHasQuorum' })
})

t.test('a resumed restore does not start beside a cluster that has recovered', async t => {
  await createSite(t)
  site.onStart = fail
  await t.rejects(site.restore())
  site.clusters = [SERVING]
  site.actions.length = 0
  await t.rejects(site.restore(), { code: 'ClusterHasQuorum' })
  t.same(site.actions, [])
})

t.test('a token is kept only under the CAs that it trusts', async t => {
  await createSite(t)
  const keptTokenIds = ['abc123']
  await t.rejects(site.plan({ keptTokenIds, newCa: true }), { code: 'TokenNotKept' })
  await site.restore({ keptTokenIds })
  t.match(site.staged, { keptTokenIds, request: 'abc123' }, 'a rerun with other tokens is another restore')
})

t.test('a forced restore that was interrupted right after its commit', async t => {
  await createSite(t, SILENT)
  await interruptAfterCommit({ isForced: true })
  site.clusters = [SERVING]

  await t.test('names the cluster that a rerun would stop', async t => {
    t.match((await site.plan({ isForced: true })).preview?.join('\n'), 'Fence cluster a, even if it is serving')
  })

  await t.test('is never finished by a rerun without --force', async t => {
    for (const old of [SILENT, LEADERLESS]) {
      site.clusters = [old]
      await t.rejects(site.plan({ onSilence: 'assume-lost' }), { code: 'RestoreIncomplete' })
    }
  })

  await t.test('yields to a serving cluster if the rerun omits --force, whatever happens next', async t => {
    site.clusters = [SERVING]
    const rerun = await site.plan()
    site.clusters = [SILENT]
    const interrupt = new AbortController()
    const context = { signal: interrupt.signal, onEvent: () => { interrupt.abort() } }
    await t.rejects(runTransaction(rerun.steps, context), { code: 'ClusterHasQuorum' })
    t.same(site.actions, [])
    t.has(await readFence(site.memberDir, RESTORED), { cause: 'command', notice: { supersededBy: 'a' } })
    t.equal(await readRestoreRecord(site.memberDir), undefined)
  })
})

t.test('a restore that has sent its orders is not resumed without --force', async t => {
  await createSite(t, SERVING)
  site.onStart = fail
  await t.rejects(site.restore({ isForced: true }))
  await t.rejects(site.plan(), { code: 'ClusterHasQuorum' })
})

t.test('a forced restore of an unrelated backup replaces only the local cluster', async t => {
  await createSite(t, SERVING, cluster({ ca, clusterId: 'f', peerUrls: [PRODUCTION], quorum: 'present' }))
  site.backup = UNRELATED
  await t.rejects(site.plan({ isForced: true }), { code: 'CaChoiceRequired' })
  await t.rejects(site.plan({ keepCa: true }),
    { code: 'ClusterHasQuorum', message: /--force, which stops cluster a \([^)]*\)\. The/ })
  const plan = await site.plan({ isForced: true, keepCa: true })
  t.match(plan.preview?.join('\n'), 'The result is a copy')
  t.notMatch(JSON.stringify(site.surveyed), 'production')
  site.onStart = async () => { site.clusters = [SILENT] }
  await apply(plan)
  t.has(site.staged, { isIndependent: true, targets: [{ clusterId: 'a' }] })
  t.notMatch(JSON.stringify(site.staged), 'production')
})

t.test('a restore keeps each setting, or names it in the plan', async t => {
  const [quota, ownSan, backupSan] = [{ 'quota-backend-bytes': '8000000000' }, { 'etcd-san': 'a' }, { 'etcd-san': 'b' }]
  const own = { ...quota, ...ownSan }
  const pkiDir = scratchDirectory(t)
  await writePair({ cert: join(pkiDir, 'ca.crt'), key: join(pkiDir, 'ca.key') }, otherCa)
  const snapshot = { format: 'snapshot', clusterId: undefined, members: [M1], settings: undefined }
  type Case = [own: object, backup: object, kept: object, discarded?: string | undefined, request?: object]
  const cases: Record<string, Case> = {
    'a plain snapshot of this cluster': [own, snapshot, own],
    'a plain snapshot with other members':
      [own, { ...snapshot, members: [PRODUCTION] }, own, undefined, { keepCa: true }],
    'a plain snapshot under new CAs': [own, snapshot, quota, 'etcd-san=a', { newCa: true }],
    'a plain snapshot under the CAs of --pki-dir': [own, snapshot, quota, 'etcd-san=a', { pkiDir }],
    'a backup from before a change':
      [own, { settings: backupSan }, backupSan, 'quota-backend-bytes=8000000000 etcd-san=a'],
    'a backup on a host that was provisioned again':
      [{}, { ...UNRELATED, settings: own }, quota, 'etcd-san=a', { keepCa: true }]
  }
  for (const [name, [settings, backup, kept, discarded, request]] of Object.entries(cases)) {
    await createSite(t)
    await writeClusterCache(site.memberDir, { settings, servers: [] })
    site.backup = backup
    const plan = await site.plan({ isForced: true, ...request })
    await apply(plan)
    t.strictSame(site.staged?.settings, kept, name)
    t.equal(/^Discard these settings .*?: (.*)/m.exec(plan.preview?.join('\n') ?? '')?.[1], discarded, name)
  }
})

t.test('only a WAL is not restored with an etcd that skips a minor version', async t => {
  const cases = [
    ['local', '3.5', true], ['local', '3.6', false], ['local', '3.7', false], ['archive', '3.5', false]
  ] as const
  for (const [format, etcdVersion, isRefused] of cases) {
    const tools = { etcd: { version: parseVersion('3.7.4') } } as RestoreTools
    const check = (): void => { checkReplayVersion({ format, etcdVersion }, tools) }
    if (isRefused) t.throws(check, { code: 'UpgradeUnsafe' })
    else t.doesNotThrow(check, `${format} of ${etcdVersion}`)
  }
})

t.test('a resumed copy does not contact the members of its snapshot', async t => {
  await createSite(t)
  site.backup = { ...UNRELATED, format: 'snapshot', clusterId: undefined, history: [], cas: {} }
  site.onStart = fail
  await t.rejects(site.restore({ newCa: true }), { message: /interrupted|cannot be rolled back/ })
  site.onStart = async () => undefined
  const plan = await site.plan({ newCa: true })
  t.match(plan.preview?.[0], 'Finish the interrupted restore')
  await apply(plan)
  t.notMatch(JSON.stringify(site.surveyed), 'production')
})

t.test('the files of a member that was uninstalled do not make a restore a copy', async t => {
  await createSite(t)
  site.backup = UNRELATED
  site.hasMember = false
  await site.plan()
  t.has(site.surveyed[0], { clusterId: 'f' })
})

t.test('a restore under new CAs keeps the lineage of the backup and of the local cluster', async t => {
  await createSite(t)
  const own = signed('e', 'a', 2)
  await saveRecords(site.memberDir, member, [signRecord(own, { peerUrls: [], servers: [] }, ca.key)])
  const inBackup = signed('d', 'e', 1)
  site.backup = { ...UNRELATED, clusterId: 'e', history: [inBackup] }
  await site.restore({ newCa: true })
  t.has(site.staged, { isIndependent: false, history: [own, inBackup] })
})

t.test('an interrupted restore is related to the cluster that it was about to fence', async t => {
  await createSite(t)
  const targets = [{ clusterId: 'f', ca, peerUrls: [], servers: [] }]
  await writeRestoreRecord(site.memberDir,
    { request: 'other', clusterId: 'a', revision: 1, issuedAtMs: 0, targets })
  site.backup = UNRELATED
  await site.plan()
  t.has(site.surveyed[0], { clusterId: 'f' })
})

t.test('in a pod, a restore takes the claim from its predecessor, and then sends orders', async t => {
  await createSite(t)
  site.useClaim(async ({ predecessorId }) => site.actions.push(`claim from ${String(predecessorId)}`))
  const plan = await site.plan()
  t.match(plan.preview?.join('\n'), 'even if it is serving')
  await apply(plan)
  t.same(site.actions, ['stop', 'claim from a', 'order', 'start'])
})

t.test('in a pod, the restore of a copy keeps neither the ID nor any address of the original', async t => {
  await createSite(t)
  site.useClaim(undefined, [M2, M3])
  site.peerDomain = 'staging'
  await writeData(site.memberDir.path, 'copy')
  const settings = { 'external-url': 'https://production', 'etcd-san': 'production', 'max-members': '3' }
  await writeClusterCache(site.memberDir, { settings, servers: ['https://production'] })
  const plan = await site.plan({ file: undefined, isForced: true, newCa: true })
  t.same(site.surveyed.flatMap(({ clusterId = [], peerUrls, servers }) => [clusterId, peerUrls, servers].flat()), [])
  t.match(plan.preview?.join('\n'), 'Do not contact or fence the original')
  await apply(plan)
  t.has(site.staged, { isIndependent: true })
  t.same(site.staged?.targets, [])
  t.notMatch(JSON.stringify(site.staged?.settings), 'production')
})

t.test('in a pod, an import whose source has changed is repeated, even if it was interrupted', async t => {
  await createSite(t)
  site.useClaim(fail)
  await writeData(site.memberDir.path, 'first import')
  await t.rejects(site.restore({ file: undefined }))
  site.useClaim()
  site.newerImport = { ...BACKUP, format: 'local', etcdDir: '/data', clusterId: undefined, members: [], peerUrls: [] }
  await site.restore({ file: undefined })
  t.has(site.staged, { sourceDir: '/data', targets: [{ clusterId: 'a' }] })
})

t.test('in a pod, a restore reports a rival instead of yielding', async t => {
  await createSite(t)
  site.useClaim()
  site.onStart = async () => site.clusters.push(RIVAL)
  await t.rejects(site.restore(), { code: 'SplitBrain' })
  t.equal(await readFence(site.memberDir, RESTORED), undefined)
})

t.test('in a pod, a resumed restore that lacks the claim needs its evidence again', async t => {
  await createSite(t)
  site.useClaim(fail)
  await t.rejects(site.restore())
  site.clusters = [SILENT]
  await t.rejects(site.plan(), { code: 'MembersSilent' })
})

t.test('in a pod, a resumed restore checks again after the prompt, before it takes the claim', async t => {
  await createSite(t)
  site.useClaim(fail)
  await t.rejects(site.restore())
  site.useClaim(async () => site.actions.push('claim'))
  site.clusters = [SILENT]
  const plan = await site.plan({ onSilence: 'prompt' })
  site.clusters = [SERVING]
  // Like the real members, these obey the claim.
  site.onStart = async () => { site.clusters = [SILENT] }
  await t.rejects(apply(plan), { code: 'ClusterHasQuorum' })
  t.notOk(site.actions.includes('claim'))
})
