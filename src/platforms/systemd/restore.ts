/** Restores onto a host with systemd, and installs its services. */
import { runSteps } from '../../cluster/plan/transaction.ts'
import type { Step } from '../../cluster/plan/transaction.ts'
import { PLAIN_HOST } from '../../cluster/restore/host.ts'
import type { RestoreHost, RestoreTools } from '../../cluster/restore/host.ts'
import * as durable from '../../lib/durable.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { listHostChecks, listMemberInputs, planMemberInstall } from './member.ts'
import type { MemberRequest } from './member.ts'
import { systemdPlatform } from './platform.ts'
import { runChecks } from './preflight/checks.ts'
import { requireNoForeignData } from './preflight/restore.ts'
import { checkMemberServer } from './server/member.ts'
import type { ServerRequest } from './server/service.ts'
import { ensureDataDir, ensurePrivate, requireSafeFromPurge, resolveDataDir } from './steps/data-dir.ts'
import { planEtcdBinary, planEtcdutl } from './steps/etcd-binary.ts'
import { ensureAbsent } from './steps/files.ts'
import { removeLeftovers } from './steps/leftovers.ts'
import { planProgram } from './steps/program.ts'
import { ensureStopped } from './steps/service.ts'
import { runAsServiceUser } from './steps/subcommand.ts'
import { ensureUser } from './steps/user.ts'
import { readServiceState } from './systemctl.ts'
import { isInstalled, SERVICE_USER, SERVICES, TOKEN_FILE } from './units.ts'

/** Returns the host on which a restore installs the given services. */
export async function openSystemdHost (member: MemberRequest & { server: ServerRequest }): Promise<RestoreHost> {
  const memberDir = new MemberDir(await resolveDataDir('member', member.dataDir, SERVICE_USER))
  return {
    ...systemdPlatform(memberDir),
    ...PLAIN_HOST,
    flags: member.flags,
    etcdFlags: member.etcdFlags,
    // /tmp is often in memory.
    spoolDir: '/var/tmp',
    wording: {
      destination: 'Run it as systemd services. To restore for `lockkeeper run` instead, use --no-systemd.',
      restart: '`systemctl restart --no-block etcd`',
      endDrill: 'run `lockkeeper uninstall member --force`'
    },
    check: async () => {
      // This fails alone, because the remedies of the other checks are for `install`.
      await requireNoForeignData(memberDir)
      const checks = [...await listHostChecks(memberDir, member), async () => checkMemberServer(member.server)]
      if (member.dataDir === undefined) checks.push(requireSafeFromPurge)
      await runChecks(checks)
    },
    hasMember: async () => isInstalled('member'),
    isStopped: async () => (await readServiceState(SERVICES.member.name)).status === 'stopped',
    async planTools (etcdVersion, context) {
      const program = await planProgram(SERVICE_USER, member.binDir)
      const etcd = await planEtcdBinary(member, etcdVersion, program.binDir, context)
      const etcdutl = await planEtcdutl(etcd.sourcePath, program.binDir, context)
      const steps = [
        ...await ensureUser(SERVICE_USER), ...program.steps, ...etcd.steps, ...etcdutl.steps,
        ...await ensureDataDir('member', memberDir.path, SERVICE_USER), ...await ensurePrivate(memberDir.path)
      ]
      const stage: RestoreTools['stage'] = async (input, backup, stageContext) =>
        runAsServiceUser({ program: program.command, args: ['stage-restore'], input, file: backup?.fd }, stageContext)
      const inputs = [...listMemberInputs(member, { memberDir, program, etcd }), etcdutl.path]
      return { steps, inputs, etcd, etcdutl: etcdutl.path, stage }
    },
    async planStop () {
      const steps: Step[] = []
      // etcd comes first, because a rollback restarts the services in the same order.
      for (const { name } of [SERVICES.member, SERVICES.server, SERVICES.sync]) {
        // The member may have no quorum to return to, so a rollback does not wait for it.
        steps.push(...ensureStopped(name, await readServiceState(name), { awaitsRecovery: false }))
      }
      // The token would override the restored member's CA and server list, even at a boot right after the commit.
      return [...steps, ...await ensureAbsent(TOKEN_FILE)]
    },
    async start (_record, transaction) {
      transaction.signal.throwIfAborted()
      transaction.onEvent({ kind: 'step', phase: 'apply', message: 'set up the services' })
      const install = await planMemberInstall({ ...member, isRestoring: true }, transaction)
      // A resumed restore has not flushed these yet.
      await durable.flushFileSystems(install.inputs ?? [], transaction.signal)
      await runSteps(install.steps, transaction)
      return install
    },
    removeLeftovers
  }
}
