import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import type { Machine } from '../../support/machines.ts'

/** The services of a node in a standalone cluster, as arguments for systemctl. */
export const SERVICES = 'etcd lockkeeper lockkeeper-sync'

interface OutputEvent {
  readonly kind: string
  readonly phase?: string
  readonly code?: string
  readonly message: string
}

export interface InstallResult {
  readonly code: number
  readonly output: string
  readonly events: readonly OutputEvent[]
  /** The `done` or `error` event. */
  readonly last: OutputEvent | undefined
}

/** Builds the executable, and the script that it embeds. */
export function buildRelease (): void {
  buildExecutable()
  execFileSync('npm', ['run', 'bundle'], { cwd: REPO_ROOT, stdio: 'pipe' })
}

/**
 * Runs `lockkeeper install` with --json.
 * @param args the role, followed by its arguments
 * @param prefix shell text that precedes the command
 */
export async function install (machine: Machine, args: string, prefix = ''): Promise<InstallResult> {
  return runInstaller(machine, `${prefix} ./lockkeeper`, args)
}

async function runInstaller (machine: Machine, program: string, args: string): Promise<InstallResult> {
  const { code, output } = await machine.run(`${program} install ${args.replace(/^\w+/, '$& --json')}`)
  const events = output.split('\n').filter(line => line.startsWith('{"kind"'))
    .map(line => JSON.parse(line) as OutputEvent)
  return { code, output, events, last: events.at(-1) }
}

/**
 * Like {@link install}, but injects a fault as a step begins, by hooking the output of that step's event.
 * The executable ignores NODE_OPTIONS, so this runs its script under Node, posing as the executable. Requires
 * {@link buildRelease}.
 * @param step a zero-based index among the apply and verify steps, or a fragment of a step's description
 * @param fault JavaScript code to run in the installer
 */
export async function installWithFault (
  machine: Machine, args: string, step: number | string, fault = 'throw new Error("injected fault")'
): Promise<InstallResult> {
  const isTarget = typeof step === 'number' ? `index++ === ${step}` : `text.includes(${JSON.stringify(step)})`
  await machine.mustRun(`cat > /root/fault.cjs << 'END'
require('node:sea').isSea = () => true
process.execPath = '/root/lockkeeper'
const write = process.stdout.write.bind(process.stdout)
let index = 0
process.stdout.write = (text, ...rest) => {
  if (/"phase":"(apply|verify)"/.test(text) && ${isTarget}) { ${fault} }
  return write(text, ...rest)
}
END`)
  await machine.copy(process.execPath, '/root/node')
  await machine.copy(join(REPO_ROOT, 'release', 'lockkeeper.cjs'), '/root/lockkeeper.cjs')
  return runInstaller(machine, './node --require=./fault.cjs lockkeeper.cjs', args)
}

/**
 * Describes everything that the installer may change: files with their owners, modes and checksums, accounts, and
 * services. The files within etcd's `member` directory are omitted, because a running etcd rewrites them. So are the
 * locks, and what changes whenever the member syncs: the times of the next sync and of its last service, and the order
 * of the cached server list.
 */
export async function snapshotHost (machine: Machine): Promise<string> {
  const snapshot = await machine.mustRun(`
    find /etc/systemd/system /etc/lockkeeper /usr/local/bin /opt/bin \\
      /var/lib/etcd* /var/lib/lockkeeper* /srv \\
      -path '*/member/*/*' -prune -o -name '.lock-*' -o -name served.json -o -printf '%p %y %U:%G %m %l\\n' \\
      -type f ! -name next-sync \\
      \\( -name cluster.json -exec sed 's/,$//' {} \\; -o -exec cksum {} + \\) 2> /dev/null | sort
    cksum /etc/passwd /etc/group
    systemctl show --property=Id,LoadState,ActiveState,UnitFileState,NeedDaemonReload ${SERVICES} k0scontroller`)
  // Some of the paths may be missing, so find's errors are hidden.
  if (!snapshot.includes('/etc/systemd/system d ')) throw new Error(`cannot list the files of ${machine.name}`)
  return snapshot
}

/** Turns off scheduled backups, so that none appears between two calls of {@link snapshotHost}. */
export async function disableBackups (first: Machine): Promise<void> {
  await first.mustRun('lockkeeper settings set backup-interval=0 && lockkeeper member sync')
}

/** Creates a join token on a server. */
export async function createToken (server: Machine, options = ''): Promise<string> {
  return (await server.mustRun(`lockkeeper token create ${options}`)).trim()
}

/** Writes a drop-in for a service, and reloads systemd. */
export async function writeDropIn (machine: Machine, service: string, directives: string): Promise<void> {
  const directory = `/etc/systemd/system/${service}.service.d`
  await machine.mustRun(`mkdir -p ${directory}; cat > ${directory}/override.conf << 'END'
[Service]
${directives}
END
systemctl daemon-reload`)
}
