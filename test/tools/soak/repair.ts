/** An operator who does what `doctor` prints, and follows the runbooks only where it refers to them. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import type { Machine } from '../../support/machines.ts'
import { rotateCas } from './commands.ts'
import { checkDoctor, formatDiagnosis } from './doctor.ts'
import type { Diagnosis, Finding } from './doctor.ts'
import { findMembers } from './history.ts'
import { findHost, isInstalled, listReplicas } from './observe.ts'
import { ETCDCTL, INSTALLER_TIMEOUT, Operator } from './testbed.ts'
import type { Testbed } from './testbed.ts'

const MIN_MEMBERS = 3
const MAX_STEPS = 16
/** A remedy that has failed this often is skipped, in favor of the next one. */
const MAX_ATTEMPTS = 2
const WAIT_MS = 10_000
const BLOCKING_VOTER = /`lockkeeper member remove (\w+)`.* Admission is blocked until then/

interface Remedy {
  /** The findings that it applies to. Default: all */
  readonly codes?: readonly FindingCode[]
  /** Matches the instruction in a finding's remediation, because the printed command is what is being tested. */
  readonly pattern?: RegExp
  /** Default: always. `argument` is the pattern's first group, as in `apply`. */
  readonly isWanted?: (testbed: Testbed, argument: string) => boolean
  /** Set if it can work only while no voter on another host blocks admission. */
  readonly needsAdmission?: true
  readonly apply: (operator: Operator, finding: Finding, argument: string) => Promise<unknown>
}

const runAsPrinted: Remedy['apply'] = async (operator, { host }, command) => operator.run(host, command)

/** The most urgent first. */
const REMEDIES: readonly Remedy[] = [
  { pattern: /`(lockkeeper fence \w+)`/, apply: async (it, { host }, command) => stopRival(it, host, command) },
  {
    pattern: /To keep cluster (\w+), run `lockkeeper member unfence`/,
    // The operator keeps the cluster that serves. A member of any other rejoins.
    isWanted: (testbed, clusterId) => testbed.listServingNames().has(clusterId),
    apply: async (operator, { host }) => unfence(operator, host)
  },
  { pattern: /`etcdctl (downgrade cancel)`/, apply: async (it, { host }, args) => it.run(host, `${ETCDCTL} ${args}`) },
  { pattern: /`(systemctl start lockkeeper|lockkeeper member sync)`/, apply: runAsPrinted },
  { pattern: /`lockkeeper defrag( --compact)?`/, apply: async (operator, { host }) => defragment(operator, host) },
  {
    pattern: /`lockkeeper install member( --rejoin)? (--token-file -|TOKEN)`/,
    needsAdmission: true,
    apply: async (operator, { host }, flags) => operator.join(host, { flags })
  },
  {
    pattern: /`lockkeeper member remove (\w+)`/,
    apply: async (operator, { host }, memberId) => startOrRemove(operator, host, memberId)
  },
  { codes: ['CaRotating'], apply: async operator => rotateCas(operator, operator.testbed.listServingHosts()) },
  { codes: ['SettingDrift'], pattern: /`lockkeeper install member`/, apply: async operator => reinstallAll(operator) },
  { pattern: /`lockkeeper install member`/, apply: async (operator, { host }) => reinstall(operator, host) },
  {
    pattern: /`systemctl restart etcd`/,
    apply: async (operator, { host }) => operator.run(host, 'systemctl restart --no-block etcd')
  },
  // The server promotes or evicts a learner by itself.
  { codes: ['LearnerSlow', 'LearnerStuck'], apply: async () => sleep(WAIT_MS) },
  { pattern: /No action is needed\. The joiner's identity is verified/, apply: async () => sleep(WAIT_MS) }
]

/** Applies remedies until the cluster is whole and has at least three members. Returns false if that fails. */
export async function repair (testbed: Testbed, initial: Diagnosis): Promise<boolean> {
  const attempts = new Map<string, number>()
  let diagnosis = initial
  for (let step = 0; step < MAX_STEPS && testbed.violations.length === 0; step++) {
    const action = chooseAction(testbed, diagnosis, key => (attempts.get(key) ?? 0) < MAX_ATTEMPTS)
    if (action === undefined) break
    attempts.set(action.key, (attempts.get(action.key) ?? 0) + 1)
    testbed.record('remedy', 'doctor', [], formatDiagnosis(diagnosis))
    await action.run()
    diagnosis = await checkDoctor(testbed)
  }
  if (testbed.violations.length > 0) return false
  if (isHealthy(diagnosis) && countServing(testbed) >= MIN_MEMBERS) return true
  testbed.reportViolation('remedies work', `no remedy is left\n${formatDiagnosis(diagnosis)}`)
  return false
}

interface Action {
  /** Identifies repeated attempts. */
  readonly key: string
  readonly run: () => Promise<unknown>
}

function chooseAction (testbed: Testbed, diagnosis: Diagnosis, canTry: (key: string) => boolean): Action | undefined {
  const operator = new Operator(testbed, 'remedy', 'repair')
  const servingCount = countServing(testbed)
  if (servingCount === 0) {
    return canTry('restore') ? { key: 'restore', run: async () => recoverQuorum(operator) } : undefined
  }
  if (isHealthy(diagnosis) && servingCount >= MIN_MEMBERS) return undefined
  const blockingHosts = listBlockingHosts(testbed, diagnosis)
  // A host that rejoins replaces its own voter, so that one is not in its way.
  const admissible = isRotating(diagnosis)
    ? []
    : diagnosis.findings.filter(({ host }) => blockingHosts.every(blocking => blocking === host))
  const actions = REMEDIES.flatMap(remedy => {
    const findings = remedy.needsAdmission ? admissible : diagnosis.findings
    return findings.flatMap(finding => toAction(operator, remedy, finding) ?? [])
  })
  if (isHealthy(diagnosis)) {
    const spares = testbed.hosts.filter(host => !isInstalled(host, 'etcd')).slice(0, MIN_MEMBERS - servingCount)
    const run = async (): Promise<unknown> => Promise.all(spares.map(async host => addMember(operator, host)))
    actions.push({ key: `add ${spares.map(({ name }) => name).join()}`, run })
  }
  return actions.find(({ key }) => canTry(key))
}

/** Lists the hosts of the voters that must be started or removed before anything can join, according to `doctor`. */
function listBlockingHosts (testbed: Testbed, { findings }: Diagnosis): Array<Machine | undefined> {
  const memberIds = findings.flatMap(({ remediation }) => BLOCKING_VOTER.exec(remediation)?.[1] ?? [])
  return memberIds.map(memberId => findMemberHost(testbed, memberId))
}

/** Returns the host of a member of a serving cluster. */
function findMemberHost (testbed: Testbed, memberId: string): Machine | undefined {
  const servingIds = [...testbed.listServingNames().keys()]
  const member = servingIds.flatMap(id => findMembers(testbed.history.operations, id)).find(({ id }) => id === memberId)
  return member && findHost(testbed, member)
}

/** Returns the action that applies a remedy to a finding, or undefined if the remedy is not for that finding. */
function toAction (operator: Operator, remedy: Remedy, finding: Finding): Action | undefined {
  const { codes, pattern, isWanted, apply } = remedy
  if (codes !== undefined && !codes.includes(finding.code)) return undefined
  const match = pattern?.exec(finding.remediation)
  if (match === null) return undefined
  const [instruction = finding.code, argument = ''] = match ?? []
  if (isWanted?.(operator.testbed, argument) === false) return undefined
  return { key: `${finding.host.name} ${instruction}`, run: async () => apply(operator, finding, argument) }
}

function isHealthy (diagnosis: Diagnosis): boolean {
  return diagnosis.defects.length === 0 && diagnosis.hasPassed && !isRotating(diagnosis)
}

/** No host can join meanwhile. */
function isRotating ({ findings }: Diagnosis): boolean {
  return findings.some(({ code }) => code === 'CaRotating')
}

function countServing (testbed: Testbed): number {
  return testbed.listServingHosts().length
}

/** `--rejoin` also works on a host without a past. */
async function addMember (operator: Operator, host: Machine): Promise<void> {
  await operator.join(host, { flags: '--rejoin' })
}

/** "Start the member. If it is permanently lost, remove it and add a replacement." */
async function startOrRemove (operator: Operator, host: Machine, memberId: string): Promise<void> {
  const { testbed } = operator
  const replicas = await listReplicas(testbed)
  const replica = replicas.find(replica => replica.memberId === memberId)
  if (replica !== undefined) {
    await operator.run(replica.host, 'systemctl start --no-block etcd')
    await sleep(WAIT_MS)
    return
  }
  const replacement = findMemberHost(testbed, memberId)
  await operator.run(host, `lockkeeper member remove --yes ${memberId}`)
  if (replacement !== undefined) await addMember(operator, replacement)
}

/** Every host is up during a repair, so a member that does not respond is gone. Returns true on success. */
async function stopRival (operator: Operator, host: Machine, command: string): Promise<boolean> {
  const { code, output } = await operator.run(host, `${command} --yes`)
  if (!output.includes('will stay down')) return code === 0
  return (await operator.run(host, `${command} --yes --assume-lost`)).code === 0
}

/** "etcd.service retries every few seconds." */
async function unfence (operator: Operator, host: Machine): Promise<void> {
  if (await stopRival(operator, host, 'lockkeeper member unfence')) await sleep(WAIT_MS)
}

/** "Restart these members one at a time." */
async function reinstallAll (operator: Operator): Promise<void> {
  for (const host of operator.testbed.listServingHosts()) await reinstall(operator, host)
}

async function reinstall (operator: Operator, host: Machine): Promise<void> {
  await operator.run(host, `lockkeeper install member --yes ${INSTALLER_TIMEOUT}`)
}

/** "The database is full", in docs/runbooks.md. The workload would soon fill the smallest quota again. */
async function defragment (operator: Operator, host: Machine): Promise<void> {
  await operator.run(host, 'lockkeeper defrag --compact')
  await operator.run(host, 'lockkeeper settings set quota-backend-bytes=2147483648')
}

/** "Quorum is lost", in docs/runbooks.md: restore from a survivor, or else from the latest backup. */
async function recoverQuorum (operator: Operator): Promise<void> {
  const { testbed } = operator
  const { hosts, backups } = testbed
  const survivors = await listReplicas(testbed)
  // A restore is refused if members are silent, or if newer data may exist. This operator knows that both are gone.
  for (const flags of ['--assume-lost', '--force']) {
    for (const { host } of survivors) {
      const code = await operator.runRestore(host, `--from-local-data ${flags}`)
      if (code === 0 || countServing(testbed) > 0) return
    }
    const isRestored = await operator.restore(hosts[0]!, backups.at(-1)!, flags)
    if (isRestored) return
  }
}
