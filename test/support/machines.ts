/**
 * Simulates machines that run systemd, have their own disk and can lose power. Requires root, systemd, iproute2,
 * e2fsprogs and xfsprogs.
 */
import { execFile, spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { readFile, rm } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { promisify } from 'node:util'
import type { FindingCode } from '../../src/api/schemas/finding-codes.ts'
import type { Finding } from '../../src/api/status/findings.ts'
import { createCpuGroup } from './cpu-group.ts'
import type { CpuGroup } from './cpu-group.ts'
import { chooseFileSystem, createDisks } from './disk.ts'
import type { Disks, FileSystem, PowerCutOptions } from './disk.ts'
import { findTestEtcd } from './etcd.ts'
import type { Teardown } from './etcd.ts'
import { EXECUTABLE, REPO_ROOT } from './executable.ts'
import { createHosts } from './hosts.ts'
import type { Host } from './hosts.ts'
import type { StatusOutput } from './server.ts'
import { until } from './until.ts'
import { unwrapMessages } from './unwrap.ts'

export interface Machine
  extends Pick<Host, 'name' | 'address' | 'namespace' | 'exec' | 'addLatency' | 'moveBehindNat'> {
  readonly fileSystem: FileSystem
  /**
   * The overlay directory with all files that the machine has written, except those on a data disk. Readable even
   * while the machine is off, except during a power cut or a wipe: see {@link waitForDisk}.
   */
  readonly diskDir: string
  /** The directory with the files of journald. It is on none of the disks, so a power cut loses no log entries. */
  readonly logDir: string
  /** Returns where a file that the machine has written is on its disks. Readable whenever {@link diskDir} is. */
  toDiskPath: (path: string) => string
  /** Contains all services and commands of the machine, if it was booted with `hasCpuGroup`. */
  readonly cpuGroup: CpuGroup | undefined
  /** Runs a shell command as root. `output` combines stdout and stderr. */
  run: (command: string) => Promise<{ readonly code: number, readonly output: string }>
  /** Returns the command line that runs its further arguments on the machine, until the next boot. */
  enter: () => string[]
  /** Like {@link run}, but throws if the command fails. */
  mustRun: (command: string) => Promise<string>
  /** Runs a test such as `pgrep`, which exits with 0 for yes and 1 for no. Throws if it gives neither answer. */
  check: (command: string) => Promise<boolean>
  /** Copies a local file to the machine, and flushes it. */
  copy: (source: string, destination: string) => Promise<void>
  /**
   * Flushes files or directories that the test has set up, and their parents. This also commits the journal of their
   * disk, which can hide a missing flush. So never call it between a command under test and a power cut.
   */
  flush: (...paths: readonly string[]) => Promise<void>
  /** Kills all processes and drops all unflushed writes. Commands fail until the next {@link boot}. */
  cutPower: (options?: PowerCutOptions) => Promise<void>
  /** Lets systemd shut the machine down. It stays off until the next {@link boot}, even after `reboot`. */
  shutDown: (verb: 'poweroff' | 'reboot') => Promise<void>
  /** Boots the machine and waits for systemd. Services may still be starting. */
  boot: () => Promise<void>
  /** Cuts the power and boots the machine again. */
  reboot: (options?: PowerCutOptions) => Promise<void>
  /** Cuts the power and replaces the disks with empty ones. */
  wipe: () => Promise<void>
  /** Waits until a power cut or a wipe that is in progress has made {@link diskDir} readable again. */
  waitForDisk: () => Promise<void>
}

export interface MachineOptions {
  /** Whether each machine gets a {@link Machine.cpuGroup}. */
  readonly hasCpuGroup?: boolean
  /**
   * Whether each machine gets cgroup controllers, and its services are kept from setting host-wide sysctls and loading
   * modules. Cannot be combined with `hasCpuGroup`.
   */
  readonly canRunKubelet?: boolean
  /** Whether /var/lib is on a second disk, so that a flush there does not flush /etc or /usr. */
  readonly hasDataDisk?: boolean
  /** The file system of all disks. Default: `TEST_DISK`, or else the machines alternate between ext4 and XFS */
  readonly fileSystem?: FileSystem
}

interface Hardware {
  readonly hasDataDisk: boolean
  readonly fileSystem: FileSystem
  readonly disks: Disks
  readonly cpuGroup: CpuGroup | undefined
  readonly canRunKubelet: boolean
}

/** The environment of commands on a machine. */
export const COMMAND_ENV = { PATH: '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', HOME: '/root' }
/** Succeeds if systemd runs etcd. A start first runs `etcd --version`, which has the same name but another parent. */
export const FIND_ETCD = 'pgrep --exact --parent 1 etcd'
const BOOT_SCRIPT = join(import.meta.dirname, 'boot.sh')
const DATA_MOUNT_POINT = '/var/lib'
/** What a shell reports for SIGKILL, which a power cut sends. */
const KILLED_EXIT_CODE = 137
const NSENTER_FLAGS = ['--mount', '--uts', '--ipc', '--pid', '--cgroup', '--root', '--wd', '--']

/**
 * Boots `count` machines on a shared network. They are powered off at teardown.
 * @param diskSize makes disks of this size, such as `1G`, and keeps them in memory. Default: large disks
 */
export async function bootMachines (
  t: Teardown, count: number, diskSize?: string, options: MachineOptions = {}
): Promise<Machine[]> {
  const { hasCpuGroup = false, canRunKubelet = false, hasDataDisk = false } = options
  // boot.sh looks for these names.
  const names = hasDataDisk ? ['system', 'data'] : ['system']
  const hosts = await createHosts(t, count)
  return await Promise.all(hosts.map(async (host, index) => {
    const fileSystem = options.fileSystem ?? chooseFileSystem(index)
    const disks = await createDisks(t, join(host.varLibDir, 'disks'), { fileSystem, names, size: diskSize })
    const cpuGroup = hasCpuGroup ? await createCpuGroup(host.namespace) : undefined
    return await bootMachine(t, host, { hasDataDisk, fileSystem, disks, cpuGroup, canRunKubelet })
  }))
}

async function bootMachine (
  t: Teardown, host: Host, { hasDataDisk, fileSystem, disks, cpuGroup, canRunKubelet }: Hardware
): Promise<Machine> {
  const { name, address, varLibDir, namespace, exec, addLatency, moveBehindNat } = host
  const diskDir = join(disks.directory, 'system', 'changes')
  const logDir = join(varLibDir, 'log')
  const nsenter = [...cpuGroup?.wrapper ?? [], 'nsenter', `--net=/run/netns/${namespace}`]
  // With cgroup v2, systemd must not manage the cgroup that has the quota.
  const cgroup = cpuGroup === undefined ? namespace : `${namespace}/system`
  let launcher: ChildProcess
  /** Set only while systemd runs. Before and after, that PID would lead to the real root file system. */
  let systemdPid: string | undefined
  let diskReady = Promise.resolve()

  const enter = (): string[] => [...nsenter, `--target=${systemdPid}`, ...NSENTER_FLAGS]
  const run: Machine['run'] = async command => {
    if (systemdPid === undefined) return { code: 255, output: `${name} is off` }
    return capture([...enter(), 'sh', '-c', `cd; exec 2>&1; ${command}`])
  }
  async function boot (targetState = /^(starting|running|degraded)/): Promise<void> {
    await diskReady
    const script = ['sh', BOOT_SCRIPT, varLibDir, name, address, cgroup]
    // --pdeathsig stops the machine even if the test process crashes.
    const args = ['--pdeathsig=KILL', ...nsenter, disks.nsenterOption, ...script]
    if (canRunKubelet) args.push('kubelet')
    launcher = spawn('setpriv', args, { stdio: ['ignore', 'ignore', 'pipe'] })
    let stderr = ''
    launcher.stderr!.on('data', chunk => { stderr += String(chunk) })
    // The launcher eventually execs `unshare`, whose only child execs systemd.
    const childrenFile = `/proc/${launcher.pid}/task/${launcher.pid}/children`
    await until(`${name} has booted`, async () => {
      if (launcher.exitCode !== null) throw new Error(`boot.sh exited with code ${launcher.exitCode}: ${stderr}`)
      const pid = (await readFile(childrenFile, 'utf8')).trim()
      if (await readFile(`/proc/${pid}/comm`, 'utf8') === 'systemd\n') systemdPid = pid
      return targetState.test((await run('systemctl is-system-running')).output)
    })
  }
  /**
   * Kills the processes before it stops the disks. So no process sees an I/O error, and reacts to it on the network or
   * on another disk.
   */
  async function killAndDropWrites (pid: string, options: PowerCutOptions): Promise<void> {
    // The mount namespace must outlive its processes, because unmounting the overlay would flush the disk.
    const mountNamespace = openSync(`/proc/${pid}/ns/mnt`, 'r')
    try {
      const exited = once(launcher, 'exit')
      process.kill(Number(pid), 'SIGKILL')
      await exited
      await disks.shutDown(options)
    } finally {
      closeSync(mountNamespace)
    }
    await disks.remount()
  }
  async function cutPower (options: PowerCutOptions = {}): Promise<void> {
    const hasExited = launcher.exitCode !== null || launcher.signalCode !== null
    if (systemdPid !== undefined && !hasExited) diskReady = killAndDropWrites(systemdPid, options)
    systemdPid = undefined
    await diskReady
  }
  async function mustRun (command: string): Promise<string> {
    const { code, output } = await run(command)
    if (code !== 0) throw new Error(`\`${command}\` exited with code ${code} on ${name}:\n${output}`)
    return output
  }
  async function flush (...paths: readonly string[]): Promise<void> {
    await mustRun(`sync ${paths.flatMap(path => [path, dirname(path)]).join(' ')}`)
  }
  await boot(/^running/)
  t.teardown(async () => {
    await cpuGroup?.unlimit()
    await cutPower()
    const deleteOwnCgroups = ['-depth', '-path', `*/${namespace}*`, '-type', 'd', '-delete']
    // Other machines delete their cgroups at the same time.
    await promisify(execFile)('find', ['/sys/fs/cgroup', '-ignore_readdir_race', ...deleteOwnCgroups])
  })
  return {
    name,
    address,
    run,
    enter,
    mustRun,
    async check (command) {
      const { code, output } = await run(command)
      if (code !== 0 && code !== 1) throw new Error(`\`${command}\` exited with code ${code} on ${name}:\n${output}`)
      return code === 0
    },
    async copy (source, destination) {
      if (systemdPid === undefined) throw new Error(`${name} is off`)
      await promisify(execFile)('cp', [source, `/proc/${systemdPid}/root${destination}`])
      await flush(destination)
    },
    async reboot (options) {
      await cutPower(options)
      await boot()
    },
    async shutDown (verb) {
      const exited = once(launcher, 'exit')
      // The shutdown may kill the command.
      await run(`systemctl ${verb}`)
      systemdPid = undefined
      await exited
    },
    async wipe () {
      diskReady = cutPower().then(disks.replace)
      await diskReady
      await rm(logDir, { recursive: true })
    },
    waitForDisk: async () => diskReady,
    toDiskPath (path) {
      const isOnDataDisk = hasDataDisk && `${path}/`.startsWith(`${DATA_MOUNT_POINT}/`)
      return isOnDataDisk ? join(disks.directory, 'data', relative(DATA_MOUNT_POINT, path)) : join(diskDir, path)
    },
    flush,
    cutPower,
    boot: async () => boot(),
    namespace,
    exec,
    addLatency,
    moveBehindNat,
    fileSystem,
    diskDir,
    logDir,
    cpuGroup
  }
}

async function capture ([program = '', ...args]: readonly string[]): ReturnType<Machine['run']> {
  return await promisify(execFile)(program, args, { env: COMMAND_ENV, maxBuffer: 1e8 }).then(
    ({ stdout }) => ({ code: 0, output: unwrapMessages(stdout) }),
    (error: unknown) => {
      const { code, stdout } = error as { readonly code: number | null, readonly stdout: string }
      return { code: code ?? KILLED_EXIT_CODE, output: unwrapMessages(stdout) }
    }
  )
}

/** Like {@link Machine.flush}, but also flushes everything below the path. */
export async function flushTree (machine: Machine, path: string): Promise<void> {
  await machine.mustRun(`find ${path} -type f,d -exec sync ${dirname(path)} {} +`)
}

/** Copies the Lockkeeper executable to /root/lockkeeper and etcd to /usr/bin/etcd. */
export async function copyBinaries (machine: Machine): Promise<void> {
  await machine.copy(EXECUTABLE, '/root/lockkeeper')
  await machine.copy(await findTestEtcd(), '/usr/bin/etcd')
}

/** Runs `lockkeeper status --json` on the machine. Throws if etcd is unreachable or has no quorum. */
export async function readMachineStatus (machine: Machine): Promise<StatusOutput> {
  return JSON.parse(await machine.mustRun('lockkeeper status --json 2> /dev/null')) as StatusOutput
}

/** Runs `lockkeeper doctor --json` on the machine, whatever its verdict. Throws if it prints no report. */
export async function readFindings (machine: Machine, program = 'lockkeeper'): Promise<Finding[]> {
  const { code, output } = await machine.run(`${program} doctor --json 2> /dev/null`)
  if (output === '') throw new Error(`doctor exited with code ${code} on ${machine.name}, and printed no report`)
  return (JSON.parse(output) as { findings: Finding[] }).findings
}

/** Like {@link readFindings}, but reports only whether there is a finding with this code. */
export async function hasFinding (machine: Machine, code: FindingCode): Promise<boolean> {
  const findings = await readFindings(machine)
  return findings.some(finding => finding.code === code)
}

/** Returns the number of voters in the machine's cluster. Throws unless a quorum of them is ready. */
export async function countVoters (machine: Machine): Promise<number> {
  const { members, failureTolerance } = await readMachineStatus(machine)
  if (failureTolerance < 0) throw new Error(`${machine.name} cannot reach a quorum of voters`)
  return members.filter(({ role }) => role === 'voter').length
}

/** Waits until the machine's cluster has quorum and exactly `count` voters. */
export async function waitForVoters (machine: Machine, count: number): Promise<void> {
  await until(`the cluster has ${count} voters`, async () => await countVoters(machine) === count)
}

/** Installs {@link file://./fake-k0s.ts} as `k0s`, with private copies of etcd and Node. */
export async function installFakeK0s (machine: Machine): Promise<void> {
  await machine.mustRun('mkdir /opt/k0s')
  await machine.copy(await findTestEtcd(), '/opt/k0s/etcd')
  await machine.copy(process.execPath, '/opt/k0s/node')
  await machine.mustRun(`cat > /usr/local/bin/k0s << 'END'
#!/bin/sh
cd ${REPO_ROOT}
LOCKKEEPER_ETCD_BINARY=/opt/k0s/etcd exec /opt/k0s/node --import=tsx test/support/fake-k0s.ts "$@"
END
chmod 755 /usr/local/bin/k0s`)
}

/** Waits until the fake k0s controller is ready. */
export async function waitForK0s (machine: Machine): Promise<void> {
  await until(`k0s is ready on ${machine.name}`, async () =>
    machine.mustRun('curl --silent --fail --unix-socket /run/k0s/status.sock http://localhost/status'))
}

/**
 * Installs and starts a fake k0s controller, and waits until it is ready.
 * @param options.joinThrough the controller that creates the join token. Default: bootstrap a cluster
 */
export async function startFakeK0s (
  machine: Machine, { flags = '', joinThrough }: { readonly flags?: string, readonly joinThrough?: Machine } = {}
): Promise<void> {
  await installFakeK0s(machine)
  if (joinThrough !== undefined) {
    await machine.mustRun(`echo ${(await joinThrough.mustRun('k0s token create 2> /dev/null')).trim()} > /root/token`)
    flags += ' --token-file=/root/token'
  }
  await machine.mustRun(`k0s install controller ${flags} && systemctl start k0scontroller`)
  await waitForK0s(machine)
}
