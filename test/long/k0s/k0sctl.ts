/**
 * Runs real k0sctl over SSH, with the hosts' entries of deploy/k0sctl.yaml. Requires openssh-server and sudo.
 *
 * `K0SCTL_BINARY` (required) is the k0sctl executable. See helpers.ts for k0s itself.
 */
import { execFile } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Test } from 'tap'
import { parse, stringify } from 'yaml'
import type { Teardown } from '../../support/etcd.ts'
import { EXECUTABLE, REPO_ROOT } from '../../support/executable.ts'
import { COMMAND_ENV } from '../../support/machines.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { startSshd } from '../support/sshd.ts'
import { bootControllers, K0S_BINARY, K0S_VERSION, requireBinary, UNIT_FILE, UNUSED_COMPONENTS } from './helpers.ts'
import type { Controller } from './helpers.ts'

/** What a run changes in the example. */
export interface Changes {
  /** Default: all controllers. */
  readonly hosts?: readonly Controller[]
  /** Sets k0s's `spec.api`. */
  readonly api?: object
  /** Default: the version of `K0S_BINARY`. */
  readonly k0sVersion?: string
  /** Replaces k0s's `spec.storage`. */
  readonly storage?: object
  /** A command that runs on every host once k0sctl has written k0s's configuration. */
  readonly afterConfiguring?: string
  /** Further fields of the hosts, by name. */
  readonly hostFields?: Readonly<Record<string, object>>
}

export interface K0sctlResult {
  readonly code: number
  readonly output: string
}

export interface K0sctl {
  /** The working directory, where `k0sctl backup` saves its archive. */
  readonly directory: string
  /** @param args such as `apply --force` */
  run: (args: string, changes?: Changes) => Promise<K0sctlResult>
  /** Like {@link run}, but throws if k0sctl fails. */
  mustRun: (args: string, changes?: Changes) => Promise<string>
}

interface ExampleHost {
  readonly files: readonly object[]
  readonly installFlags: readonly string[]
  readonly hooks: { readonly apply: object }
}

interface Example {
  readonly spec: { readonly hosts: [ExampleHost], readonly k0s: { readonly config: { readonly spec: object } } }
}

export const OTHER_DATA_DIR: Changes =
  { storage: { type: 'etcd', etcd: { extraArgs: { 'data-dir': '/srv/etcd' } } } }
/** What k0sctl must show of the hook's errors. */
export const WAL_ELSEWHERE = 'no longer configured to use etcd\'s data. Change data-dir or wal-dir back'
export const DATA_MISSING = 'data is missing. Mount its disk. If it is lost, see docs/k0s-runbooks.md'

const K0SCTL_BINARY = requireBinary('K0SCTL_BINARY', 'k0sctl')

/** Boots machines that accept SSH connections. Call `buildExecutable` first. */
export async function bootForK0sctl (
  t: Teardown, count: number
): Promise<{ readonly controllers: Controller[], readonly k0sctl: K0sctl }> {
  const controllers = await bootControllers(t, count)
  const directory = await temporaryDirectory(t)
  const keyPath = await startSshd(directory, controllers)

  const run: K0sctl['run'] = async (args, changes = {}) => {
    const { hosts = controllers } = changes
    await writeFile(join(directory, 'k0sctl.yaml'), await buildConfig(hosts, keyPath, changes))
    // A reset removes k0s, and k0sctl cannot download it here.
    for (const host of hosts) {
      if (!await host.check('test -e /usr/local/bin/k0s')) await host.copy(K0S_BINARY, '/usr/local/bin/k0s')
    }
    return execK0sctl(controllers[0]!, directory, args)
  }
  const mustRun: K0sctl['mustRun'] = async (args, changes) => {
    const { code, output } = await run(args, changes)
    if (code !== 0) throw new Error(`\`k0sctl ${args}\` exited with code ${code}:\n${output}`)
    return output
  }
  return { controllers, k0sctl: { directory, run, mustRun } }
}

async function buildConfig (hosts: readonly Controller[], keyPath: string, changes: Changes): Promise<string> {
  const example = parse(await readFile(join(REPO_ROOT, 'deploy', 'k0sctl.yaml'), 'utf8')) as Example
  const [model] = example.spec.hosts
  const before = changes.afterConfiguring === undefined ? [] : [changes.afterConfiguring]
  const entries = hosts.map(({ name, address }) => ({
    ...model,
    ssh: { address, keyPath },
    // k0sctl detects only a private address that differs from that for SSH. Without one, it removes no etcd member.
    privateAddress: address,
    files: model.files.map(file => ({ ...file, src: EXECUTABLE })),
    installFlags: model.installFlags.map(flag => [flag, ...UNUSED_COMPONENTS].join(',')),
    hooks: { ...model.hooks, apply: { ...model.hooks.apply, before } },
    ...changes.hostFields?.[name]
  }))
  const storage = changes.storage === undefined ? {} : { storage: changes.storage }
  const k0sSpec = { ...example.spec.k0s.config.spec, ...storage, api: changes.api, telemetry: { enabled: false } }
  const k0s = { version: changes.k0sVersion ?? K0S_VERSION, config: { spec: k0sSpec } }
  return stringify({ ...example, spec: { hosts: entries, k0s } }, { aliasDuplicateObjects: false })
}

/** Borrows the network namespace of a controller, which outlasts its power cuts. */
async function execK0sctl ({ namespace }: Controller, directory: string, args: string): Promise<K0sctlResult> {
  // A reinstalled host has a new host key at the same address.
  const env = { ...COMMAND_ENV, HOME: directory, SSH_KNOWN_HOSTS: '/dev/null', DISABLE_UPGRADE_CHECK: 'true' }
  const command = ['netns', 'exec', namespace, K0SCTL_BINARY, ...args.split(' ')]
  const { code = 0, stdout, stderr } = await promisify(execFile)('ip', command, { env, cwd: directory })
    .catch((error: unknown) => error) as { code?: number, stdout: string, stderr: string }
  return { code, output: stdout + stderr }
}

/** Follows k0sctl's advice for a controller whose k0s does not run. */
export async function removeUnit (controller: Controller): Promise<void> {
  await controller.mustRun(`systemctl disable --now k0scontroller && rm ${UNIT_FILE} && systemctl daemon-reload`)
}

/** Runs `k0s reset`, and puts the CA files back, as k0sctl's `files` do before any hook. */
export async function resetAndUploadCa (controller: Controller): Promise<void> {
  await controller.mustRun(`set -e
    systemctl stop k0scontroller
    tar --create --file ca.tar --directory /var/lib k0s/pki/ca.crt k0s/pki/ca.key k0s/pki/sa.key k0s/pki/sa.pub
    k0s reset
    tar --extract --file ca.tar --directory /var/lib`)
}

/** Lists the contents of all files that a reset or the installer could change. */
async function hashFiles ({ mustRun }: Controller): Promise<string> {
  const paths = '/srv /var/lib/k0s/etcd /var/lib/k0s/pki /etc/lockkeeper/k0s/last-start.json /etc/systemd/system'
  return mustRun(`find ${paths} -type f -exec cksum {} + 2> /dev/null | sort`)
}

/** Checks that an apply fails in the hook, shows the cause and the remedy, and changes no host. */
export async function expectFailedHook (
  t: Test, hosts: readonly Controller[], apply: () => Promise<K0sctlResult>, summary: string
): Promise<void> {
  const before = await Promise.all(hosts.map(hashFiles))
  const { code, output } = await apply()
  t.equal(code, 1)
  t.match(output, summary)
  t.strictSame(await Promise.all(hosts.map(hashFiles)), before, 'nothing has changed')
}
