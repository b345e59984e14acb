/**
 * Runs real k0s controllers on simulated machines.
 *
 * - `K0S_BINARY` (required) is the k0s executable, such as an official release.
 * - `K0S_BIN_DIR` (optional) has etcd, kube-apiserver and other programs for a k0s that embeds none. It must be on the
 *   root file system and readable by all users.
 */
import { execFileSync } from 'node:child_process'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import type { ProtectionReason, ProtectionStatus } from '../../../src/api/schemas/schemas.ts'
import type { Finding } from '../../../src/api/status/findings.ts'
import type { Teardown } from '../../support/etcd.ts'
import { EXECUTABLE } from '../../support/executable.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'

export interface ControllerOptions {
  /** k0s's data directory. */
  readonly dataDir: string
  readonly disabledComponents: readonly string[]
  /** Further flags for `k0s install controller`. */
  readonly flags: string
}

/** To give one controller other options, copy it: `{ ...controller, dataDir }`. */
export interface Controller extends Machine, ControllerOptions {}

export interface EtcdMember {
  readonly ID: string
  /** Missing until the member has started. */
  readonly name?: string
  readonly isLearner?: boolean
}

export interface DoctorReport {
  readonly exitCode: number
  readonly findings: readonly Finding[]
  readonly protection?: ProtectionStatus
}

export const TOKEN_FILE = '/etc/k0s/token'
export const UNIT_FILE = '/etc/systemd/system/k0scontroller.service'
export const INSTALL_LOCKKEEPER = './lockkeeper install server --k0s --yes'

/** Leaves only etcd and kube-apiserver, so that several controllers fit on two cores. */
export const UNUSED_COMPONENTS = [
  'autopilot', 'coredns', 'csr-approver', 'endpoint-reconciler', 'helm', 'konnectivity-server',
  'kube-controller-manager', 'kube-proxy', 'kube-scheduler', 'metrics-server', 'network-provider', 'node-role',
  'system-rbac'
]

const DEFAULT_OPTIONS: ControllerOptions = {
  dataDir: '/var/lib/k0s', disabledComponents: UNUSED_COMPONENTS, flags: ''
}
/** Covers a k0s that retries a join for four minutes, exits, and is restarted. */
const TIMEOUT_MS = 360_000
const POLL_INTERVAL_MS = 1_000
/** `doctor` takes CPU time that the controllers need. */
const DOCTOR_INTERVAL_MS = 3_000
const PEER_PORT_RULE = 'ipproto tcp dport 2380 prohibit'

export const K0S_BINARY = requireBinary('K0S_BINARY', 'k0s')
export const K0S_VERSION = readK0sVersion(K0S_BINARY)

/** Returns the version of a k0s executable, such as `v1.36.3+k0s.2`. */
export function readK0sVersion (binary: string): string {
  return execFileSync(binary, ['version'], { encoding: 'utf8' }).trim()
}

/** Returns the path in an environment variable, or throws. `project` is the name of the program's repository. */
export function requireBinary (variable: string, project: string): string {
  const path = process.env[variable] ?? ''
  if (path === '') {
    throw new Error(`cannot run ${project}: ${variable} is not set. ` +
      `Set it to an executable from https://github.com/k0sproject/${project}/releases.`)
  }
  return resolve(path)
}

/** Like {@link until}, but polls less often and waits as long as k0s may need. */
export async function eventually <T> (
  description: string, check: () => Promise<T | undefined | false>, intervalMs = POLL_INTERVAL_MS
): Promise<T> {
  let isFirstAttempt = true
  return until(description, async () => {
    if (!isFirstAttempt) await sleep(intervalMs)
    isFirstAttempt = false
    return check()
  }, TIMEOUT_MS)
}

/** Boots machines that have `k0s` on the PATH and Lockkeeper at /root/lockkeeper. Call `buildExecutable` first. */
export async function bootControllers (
  t: Teardown, count: number, options: Partial<ControllerOptions> = {}
): Promise<Controller[]> {
  const machines = await bootMachines(t, count)
  for (const machine of machines) await copyPrograms(machine)
  return machines.map(machine => ({ ...machine, ...DEFAULT_OPTIONS, ...options }))
}

/** Boots a controller whose disk has been wiped, as {@link bootControllers} would. */
export async function reinstallHost (controller: Controller): Promise<void> {
  await controller.boot()
  await copyPrograms(controller)
}

async function copyPrograms (machine: Machine): Promise<void> {
  const binDir = process.env['K0S_BIN_DIR'] ?? ''
  if (binDir !== '') await machine.mustRun(`ln -s '${resolve(binDir)}'/* /usr/local/bin/`)
  await machine.copy(EXECUTABLE, '/root/lockkeeper')
  await machine.copy(K0S_BINARY, '/usr/local/bin/k0s')
}

export async function createToken (controller: Controller): Promise<string> {
  const command = `k0s token create --role=controller --data-dir=${controller.dataDir} 2> /dev/null`
  const output = await eventually(`${controller.name} creates a token`, async () => controller.mustRun(command))
  return output.trim()
}

export async function saveToken (controller: Controller, token: string): Promise<void> {
  await controller.mustRun(`mkdir -p /etc/k0s && echo ${token} > ${TOKEN_FILE}`)
  await controller.flush(TOKEN_FILE)
}

/**
 * Writes k0s's unit, without starting it.
 * @param token the join token. Default: bootstrap a cluster
 */
export async function installK0s (controller: Controller, token?: string): Promise<void> {
  const { dataDir, disabledComponents, flags } = controller
  const args = [`--data-dir=${dataDir}`, flags]
  if (disabledComponents.length > 0) args.push(`--disable-components=${disabledComponents.join(',')}`)
  if (token !== undefined) {
    await saveToken(controller, token)
    args.push(`--token-file=${TOKEN_FILE}`)
  }
  await controller.mustRun(`k0s install controller ${args.join(' ')}`)
  await controller.flush(UNIT_FILE, '/etc/systemd/system/multi-user.target.wants')
}

/** Installs k0s and then Lockkeeper, as docs/k0s.md describes, without starting k0s. */
export async function installProtected (controller: Controller, token?: string): Promise<void> {
  await installK0s(controller, token)
  await controller.mustRun(INSTALL_LOCKKEEPER)
}

/** Starts k0s's unit. Does not wait for k0s, nor for the start guard. */
export async function startK0s (controller: Controller): Promise<void> {
  await controller.mustRun('systemctl start --no-block k0scontroller')
}

export async function stopK0s (controller: Controller): Promise<void> {
  await controller.mustRun('systemctl stop k0scontroller')
}

/** Restarts k0s, and waits until it serves Kubernetes. */
export async function restartK0s (controller: Controller): Promise<void> {
  await controller.mustRun('systemctl restart k0scontroller')
  await waitForKubernetes(controller)
}

/** Keeps the controller from connecting to any etcd peer, even across reboots. Its requests to join still succeed. */
export async function blockPeerPort (controller: Controller): Promise<void> {
  await controller.mustRun(`ip rule add ${PEER_PORT_RULE}`)
}

export async function unblockPeerPort (controller: Controller): Promise<void> {
  await controller.mustRun(`ip rule delete ${PEER_PORT_RULE}`)
}

/** Waits until a blocked joiner has the CA files and an empty database, which k0s takes as proof of a join. */
export async function waitForEtcdStart (joiner: Controller): Promise<void> {
  await eventually(`etcd has started on ${joiner.name}`, async () =>
    joiner.check(`test -e ${joiner.dataDir}/etcd/member/snap/db`))
}

/**
 * Bootstraps a cluster on the first controller, joins the others concurrently, and waits until all are protected.
 * @returns the token with which they joined
 */
export async function startCluster (first: Controller, ...joiners: readonly Controller[]): Promise<string> {
  await installProtected(first)
  await startK0s(first)
  await waitForKubernetes(first)
  const token = await createToken(first)
  await Promise.all(joiners.map(async joiner => installProtected(joiner, token)))
  await Promise.all(joiners.map(startK0s))
  await waitForProtection(first, ...joiners)
  return token
}

/** Waits until the controller serves Kubernetes. Returns the UID of `kube-system`, which identifies the cluster. */
export async function waitForKubernetes (controller: Controller): Promise<string> {
  const pki = `${controller.dataDir}/pki`
  const tls = `--cacert ${pki}/ca.crt --cert ${pki}/admin.crt --key ${pki}/admin.key`
  const command = `curl -sSf -m 5 ${tls} https://${controller.address}:6443/api/v1/namespaces/kube-system`
  const body = await eventually(`${controller.name} serves Kubernetes`, async () => controller.mustRun(command))
  return (JSON.parse(body) as { metadata: { uid: string } }).metadata.uid
}

/** Waits until k0s responds at its status socket, which is how k0sctl tells that it runs. */
export async function waitForStatus (controller: Controller): Promise<void> {
  await eventually(`k0s responds on ${controller.name}`, async () => controller.mustRun('k0s status'))
}

/** Calls a method of the controller's own etcd, such as `cluster/member/list`. Throws if that etcd is not serving. */
export async function callEtcd (controller: Controller, method: string, request: object = {}): Promise<unknown> {
  const pki = `${controller.dataDir}/pki`
  const client = `${pki}/apiserver-etcd-client`
  const tls = `--cacert ${pki}/etcd/ca.crt --cert ${client}.crt --key ${client}.key`
  const url = `https://127.0.0.1:2379/v3/${method}`
  return JSON.parse(await controller.mustRun(`curl -sSf -m 5 ${tls} -d '${JSON.stringify(request)}' ${url}`))
}

/** Lists the members that the controller's own etcd knows. Throws if that etcd is not serving. */
export async function listMembers (controller: Controller): Promise<EtcdMember[]> {
  return (await callEtcd(controller, 'cluster/member/list') as { members: EtcdMember[] }).members
}

/** Returns the member ID of each voter that `observer` knows, by name. */
export async function readVoterIds (observer: Controller): Promise<Record<string, string>> {
  const members = await eventually(`etcd responds on ${observer.name}`, async () => listMembers(observer))
  const voters = members.filter(({ isLearner }) => isLearner !== true)
  return Object.fromEntries(voters.map(({ name = '', ID }) => [name, ID]))
}

/** Returns the checksums of the cluster CA's certificate and key. */
export async function hashCa (controller: Controller): Promise<string> {
  return controller.mustRun(`cd ${controller.dataDir}/pki && sha256sum ca.crt ca.key`)
}

export async function runDoctor (controller: Controller): Promise<DoctorReport> {
  const { code, output } = await controller.run('./lockkeeper doctor --json 2> /dev/null')
  return { ...JSON.parse(output) as DoctorReport, exitCode: code }
}

/** Runs `doctor` until `select` returns a value. A timeout shows the last report. */
export async function waitForDoctor <T> (
  controller: Controller, description: string, select: (report: DoctorReport) => T | undefined | false
): Promise<T> {
  return eventually(`doctor on ${controller.name} reports ${description}`, async () => {
    const report = await runDoctor(controller)
    const value = select(report)
    if (value !== undefined && value !== false) return value
    throw new Error(JSON.stringify({ findings: report.findings, protection: report.protection }))
  }, DOCTOR_INTERVAL_MS)
}

export async function waitForFinding (controller: Controller, code: FindingCode): Promise<Finding> {
  return waitForDoctor(controller, code, ({ findings }) => findings.find(finding => finding.code === code))
}

/** Waits until `doctor` on `observer` reports `reason` for `subject`. */
export async function waitForReason (
  observer: Controller, subject: Controller, reason: ProtectionReason
): Promise<DoctorReport> {
  return waitForDoctor(observer, `${reason} for ${subject.name}`, report => {
    const status = report.protection?.controllers.find(({ name }) => name === subject.name)
    return status?.reason === reason && report
  })
}

/** Waits until all serve Kubernetes, and `doctor` on the first one passes with exactly that many protected. */
export async function waitForProtection (first: Controller, ...others: readonly Controller[]): Promise<void> {
  const cluster = [first, ...others]
  for (const controller of cluster) await waitForKubernetes(controller)
  await waitForDoctor(first, `${cluster.length} protected controllers`, ({ exitCode, protection }) => {
    const states = protection?.controllers.map(({ state }) => state) ?? []
    return exitCode === 0 && states.length === cluster.length && states.every(state => state === 'protected')
  })
}

/** Waits until `doctor` reports that the start guard has refused for this cause. */
export async function waitForRefusal (controller: Controller, cause: RegExp): Promise<Finding> {
  return waitForDoctor(controller, `a refusal that matches ${String(cause)}`, ({ findings }) =>
    findings.find(({ code, message }) => code === 'K0sStartRefused' && cause.test(message)))
}

/** Returns the first command in a remedy's backticks that starts with `prefix`. Throws if there is none. */
export function findCommand (remedy: string, prefix: string): string {
  const commands = [...remedy.matchAll(/`([^`]+)`/g)].map(([, command = '']) => command)
  const found = commands.find(command => command.startsWith(prefix))
  if (found === undefined) throw new Error(`the remedy has no command that starts with "${prefix}": ${remedy}`)
  return found
}

/** Creates a token on `healthy`, and saves it in the token file of `subject`. */
export async function renewToken (subject: Controller, healthy: Controller): Promise<void> {
  await saveToken(subject, await createToken(healthy))
}

/** Adds the token file to k0s's command line, as `systemctl edit --full` would, but without reloading systemd. */
export async function addTokenFlag (controller: Controller): Promise<void> {
  await controller.mustRun(`sed -i '/^ExecStart=/s,$, --token-file=${TOKEN_FILE},' ${UNIT_FILE}`)
  await controller.flush(UNIT_FILE)
}

/** Waits until `doctor` on an unprotected controller fails for `reason`, and returns the remedy. */
export async function waitForRemedy (controller: Controller, reason: ProtectionReason): Promise<string> {
  const { exitCode, findings } = await waitForReason(controller, controller, reason)
  const finding = findings.find(({ code }) => code === 'ControllerUnprotected')
  if (exitCode !== 1 || finding === undefined) throw new Error(`doctor does not report ${reason} as an error`)
  return finding.remediation
}

export async function removeGuard (controller: Controller): Promise<void> {
  await controller.mustRun(`rm -r ${UNIT_FILE}.d && systemctl daemon-reload`)
}

export async function writeConfig (controller: Controller, yaml: string): Promise<void> {
  await controller.mustRun(`mkdir -p /etc/k0s && echo '${yaml}' > /etc/k0s/k0s.yaml`)
  await controller.flush('/etc/k0s/k0s.yaml')
}

/** Runs `k0s backup`, and returns the path of the archive on the controller. */
export async function createBackup (controller: Controller, config = 'spec: {}'): Promise<string> {
  // `k0s backup` needs the status socket, and a configuration file.
  await waitForStatus(controller)
  await writeConfig(controller, config)
  await controller.mustRun(`mkdir /root/backups && k0s backup --data-dir=${controller.dataDir} --save-path=backups`)
  return (await controller.mustRun('ls /root/backups/*')).trim()
}

/** Runs `k0s etcd leave`. It asks its own etcd, which may apply the removal and stop before it responds. */
export async function leaveCluster (controller: Controller): Promise<void> {
  const { code, output } = await controller.run('k0s etcd leave')
  if (code !== 0 && !output.includes('etcdserver: server stopped')) throw new Error(`cannot leave: ${output}`)
}
