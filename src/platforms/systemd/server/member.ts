/** Plans the server of a member that Lockkeeper runs. */
import { existsSync } from 'node:fs'
import { verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import type { ServeFlags } from '../../../config/options.ts'
import { UsageError } from '../../../lib/errors.ts'
import { findBindError } from '../../../lib/net.ts'
import type { Result } from '../../../lib/result.ts'
import { asMemberOwner, readMemberFile } from '../../../member/state/member-file.ts'
import type { MemberFile } from '../../../member/state/member-file.ts'
import { serverFilePath } from '../../../server/server-file.ts'
import { runChecks } from '../preflight/checks.ts'
import { ensureDataDir, ensurePrivate, resolveDataDir } from '../steps/data-dir.ts'
import type { ProgramPlan } from '../steps/program.ts'
import { configPath, SERVICE_MEMBER_DIR, SERVICE_USER } from '../units.ts'
import type { ServiceWatch } from '../wait.ts'
import { checkReady, planVerification, verifyWaitingServerStep } from './readiness.ts'
import { listCommonChecks, planServerService, readCurrentPort } from './service.ts'
import type { ServerRequest } from './service.ts'

/**
 * Checks that a server for the local member can be installed. The member need not exist yet.
 * @returns the server's data directory
 * @throws LockkeeperError if a preflight check fails
 */
export async function checkMemberServer ({ flags, dataDir: requestedDir }: ServerRequest): Promise<string> {
  const dataDir = await resolveDataDir('server', requestedDir, SERVICE_USER)
  await runChecks(await listCommonChecks(flags, SERVICE_USER, async () => checkMemberServerPort(flags, dataDir)))
  return dataDir
}

/** What the install of the member means for its server. */
interface MemberOutcome {
  /** Whether the member has just changed its address. A move back to the installed one changes no file. */
  readonly hasMoved?: boolean
  /** Is called once the member has been verified. */
  readonly isWaitingForPeers?: () => boolean
  /** Set if the member is a voter, but the server's verification has to confirm that it stays up. */
  readonly newMember?: ServiceWatch | undefined
}

/**
 * Plans the service that serves the local member's cluster. The caller installs the program and the user.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planMemberServer (
  request: ServerRequest, program: ProgramPlan, { hasMoved = false, isWaitingForPeers, newMember }: MemberOutcome = {}
): Promise<Step[]> {
  const memberDir = SERVICE_MEMBER_DIR
  const dataDir = await checkMemberServer(request)
  const readMember = async (): Promise<MemberFile | undefined> =>
    asMemberOwner(memberDir, async () => readMemberFile(memberDir))
  const member = await readMember()
  const dataSteps = await ensureDataDir('server', dataDir, SERVICE_USER)
  // The server reads the member's address and CAs only at startup.
  const restartTriggers = [member?.memberId, member?.etcd, member?.runningCaExpiry]
  const forceRestart = hasMoved || dataSteps.length > 0 || !existsSync(serverFilePath(dataDir))
  // The server may be ready only thanks to a new membership. It cannot recover once a rollback has undone that.
  async function checkRecovered (): Promise<Result> {
    const current = await readMember()
    return current?.memberId === member?.memberId ? checkReady(dataDir) : { ok: true }
  }
  const service = await planServerService(request, program, { dataDir, restartTriggers, forceRestart, checkRecovered })
  const verifyReady = planVerification(dataDir, newMember)
  const verify = verifyStep(verifyReady.description, async transaction => {
    const step = isWaitingForPeers?.() === true ? verifyWaitingServerStep() : verifyReady
    await step.run(transaction)
  })
  return [
    ...service.stop,
    ...dataSteps,
    ...await ensurePrivate(dataDir),
    ...service.configure,
    ...service.start,
    verify
  ]
}

/** Checks the listen address. The remedy names the config file, because `install member` has no server options. */
async function checkMemberServerPort ({ listen: { host, port } }: ServeFlags, dataDir: string): Promise<void> {
  const code = await findBindError(host, port)
  if (code === undefined) return
  const failure = `the join API cannot listen on port ${port}`
  const file = configPath('server')
  if (code !== 'EADDRINUSE') {
    throw new UsageError(`${failure}: ${code}`, { hint: `Correct its listen address, as kept in ${file}` })
  }
  if (port === await readCurrentPort(dataDir)) return
  throw new UsageError(`${failure}: address already in use`, {
    evidence: [`\`ss -ltnp sport = ${port}\` shows by which program`],
    hint: `Choose another port with the line \`listen: ":${port + 1}"\` in ${file}, which you may have to create`
  })
}
