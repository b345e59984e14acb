/** What a restore needs from the system that runs the member, and its implementation for systemd. */
import type { FileHandle } from 'node:fs/promises'
import type { FenceNotice } from '../../api/schemas.ts'
import type { JoinFlags } from '../../config/options.ts'
import type { InstallContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import { deferredStep } from '../plan/transaction.ts'
import type { Step } from '../plan/transaction.ts'
import { listHostChecks, planMemberInstall } from '../systemd/member.ts'
import type { MemberRequest } from '../systemd/member.ts'
import { runChecks } from '../systemd/preflight/checks.ts'
import { checkMemberServer } from '../systemd/server.ts'
import type { ServerRequest } from '../systemd/server.ts'
import { ensureDataDir, ensurePrivate, resolveDataDir } from '../systemd/steps/data-dir.ts'
import { planEtcdBinary, planEtcdutl } from '../systemd/steps/etcd-binary.ts'
import type { EtcdBinaryPlan } from '../systemd/steps/etcd-binary.ts'
import { ensureAbsent } from '../systemd/steps/files.ts'
import { planProgram } from '../systemd/steps/program.ts'
import { ensureStopped } from '../systemd/steps/service.ts'
import { runAsServiceUser } from '../systemd/steps/subcommand.ts'
import { ensureUser } from '../systemd/steps/user.ts'
import { readServiceState } from '../systemd/systemctl.ts'
import { isInstalled, SERVICE_USER, SERVICES, TOKEN_FILE } from '../systemd/units.ts'
import type { RestoreRecord } from './commit.ts'
import { REJOIN } from './rules.ts'
import type { ReleaseFacts } from './rules.ts'
import type { RestoreSpec } from './stage.ts'

export interface RestoreHost {
  /** The member directory. */
  readonly dataDir: string
  readonly flags: Pick<JoinFlags, 'name' | 'peerUrl'>
  /** The member's own etcd flags. */
  readonly etcdFlags: readonly string[]
  /** A command, in backticks. */
  readonly endDrillCommand: string
  /** A sentence on how the restored cluster gets more members. */
  readonly addNodesHint: string
  /** What to do once the restored member has yielded to another cluster. */
  readonly yieldHint: string
  /** In a pod, the DNS domain of the release's pods. They read the fence notices from the {@link claim}. */
  readonly peerDomain?: string
  /** Throws unless this host can run a member, whatever its data. */
  check: () => Promise<void>
  /** Only a pod has one. */
  readonly claim?: RestoreClaim
  /** Lists the data directories of another etcd that `--from-local-data` imports if this host has no member. */
  listForeignData: () => Promise<string[]>
  hasMember: () => Promise<boolean>
  isStopped: () => Promise<boolean>
  /** @param etcdVersion the minor version that wrote the data, if known */
  planTools: (etcdVersion: string | undefined, context: InstallContext) => Promise<RestoreTools>
  /** The steps start the member again if they are rolled back. */
  planStop: () => Promise<Step[]>
  /** Plans to run the restored member, whose files are in place, and to wait until it serves. */
  planStart: (record: RestoreRecord) => Promise<Plan>
}

/** Names the only cluster that may serve in a release. */
export interface RestoreClaim {
  /** Also returns the unverified notices in the claim that have not been withdrawn. */
  read: () => Promise<ReleaseFacts & { readonly notices: readonly FenceNotice[] }>
  /**
   * Makes the claim name the restored cluster, and adds the notices that `issue` signs for a given time.
   * @returns that time in milliseconds since the epoch, or undefined if the outcome is unknown
   * @throws RefusedError if another restore has taken the claim since this one began
   */
  take: (record: RestoreRecord, issue: (atMs: number) => FenceNotice[]) => Promise<number | undefined>
}

export interface RestoreTools {
  /** Put the programs in place. */
  readonly steps: readonly Step[]
  readonly etcd: Pick<EtcdBinaryPlan, 'sourcePath' | 'path'>
  readonly etcdutl: string
  /** Runs `stageRestore` as the member's user. */
  stage: (spec: RestoreSpec, backup: FileHandle | undefined, context: InstallContext) => Promise<void>
}

/** Returns the host on which a restore installs the given services. */
export async function openSystemdHost (member: MemberRequest & { server: ServerRequest }): Promise<RestoreHost> {
  const dataDir = await resolveDataDir('member', member.dataDir, SERVICE_USER)
  return {
    dataDir,
    flags: member.flags,
    etcdFlags: member.etcdFlags,
    endDrillCommand: '`lockkeeper uninstall member --force`',
    addNodesHint: 'To add nodes, run `lockkeeper token create`, then ' +
      '`lockkeeper install member --rejoin --token-file -` on each host.',
    yieldHint: `To join the other cluster, run ${REJOIN}. To replace it instead, stop its members and restore again ` +
      'with --force',
    check: async () =>
      runChecks([...await listHostChecks(dataDir, member), async () => checkMemberServer(member.server)]),
    listForeignData: async () => [],
    hasMember: async () => isInstalled('member'),
    isStopped: async () => (await readServiceState(SERVICES.member.name)).status === 'stopped',
    async planTools (etcdVersion, context) {
      const program = await planProgram(SERVICE_USER)
      const etcd = await planEtcdBinary(member, etcdVersion, context)
      const etcdutl = await planEtcdutl(etcd.sourcePath, context)
      const steps = [
        ...await ensureUser(SERVICE_USER), ...program.steps, ...etcd.steps, ...etcdutl.steps,
        ...await ensureDataDir('member', dataDir, SERVICE_USER), ...await ensurePrivate(dataDir)
      ]
      const stage: RestoreTools['stage'] = async (input, backup, stageContext) =>
        runAsServiceUser({ program: program.command, args: ['stage-restore'], input, file: backup?.fd }, stageContext)
      return { steps, etcd, etcdutl: etcdutl.path, stage }
    },
    async planStop () {
      const steps: Step[] = []
      // etcd comes first, because a rollback restarts the services in the same order.
      for (const { name } of [SERVICES.member, SERVICES.server, SERVICES.sync]) {
        // The member may have no quorum to return to, so a rollback does not wait for it.
        steps.push(...ensureStopped(name, await readServiceState(name), { awaitsRecovery: false }))
      }
      return steps
    },
    async planStart () {
      let installed: Plan
      const steps = [
        // The token is no longer valid, and it would override the member's CA and server list.
        ...await ensureAbsent(TOKEN_FILE),
        deferredStep('set up the services', async context => {
          installed = await planMemberInstall(member, context)
          return installed.steps
        })
      ]
      return { steps, summarize: async () => installed.summarize() }
    }
  }
}
