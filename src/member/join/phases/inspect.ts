/** The inspect phase: reads the member directory, decides how to proceed, and selects an etcd binary. */
import { MemberUsageError } from '../../errors.ts'
import { selectBinary } from '../../etcd/binary.ts'
import type { EtcdBinary } from '../../etcd/binary.ts'
import { checkRestoreComplete } from '../../fencing/restore-record.ts'
import { rejoinHint } from '../../remedies.ts'
import { isAdmitted, readMemberFile, readMoveAsideId } from '../../state/member-file.ts'
import type { MemberFile } from '../../state/member-file.ts'
import { hasWal } from '../../storage/data-dir.ts'
import { ignoreUnreadableData } from '../../storage/data-file.ts'
import { readDataVersion, verifyData } from '../../storage/local-member.ts'
import type { JoinContext } from '../context.ts'
import { decideNextStep } from '../decide.ts'
import type { NextStep } from '../decide.ts'

export type LocalState = Exclude<NextStep, { kind: 'refuse' }> & {
  /** The state file of the previous run or attempt. */
  readonly previous: MemberFile | undefined
  readonly binary: EtcdBinary
}

/** The state of a directory without etcd data. */
export type EmptyLocalState = Extract<LocalState, { kind: 'request' }>

/**
 * Determines the next step from the member directory, and changes nothing.
 * @throws MemberUsageError if the member has left its cluster
 * @throws EtcdDataError if data that would be adopted is unreadable
 * @throws JoinError if a restore was interrupted
 */
export async function inspectMemberDir (context: JoinContext): Promise<LocalState> {
  const { memberDir, platform, runner } = context
  await checkRestoreComplete(memberDir)
  const previous = await readMemberFile(memberDir)
  const etcdDataDir = memberDir.findEtcdDir()
  const hasUsableWal = hasWal(etcdDataDir) && !(isAdmitted(previous) && await runner.shouldDiscardData(previous))
  const step = decideNextStep(hasUsableWal, previous)
  if (step.kind === 'refuse') {
    throw new MemberUsageError('MemberRemoved', `cannot start the member in ${memberDir.path}: ${step.message}`,
      { hint: rejoinHint(await readMoveAsideId(memberDir), platform.remedies) })
  }
  if (step.kind === 'adopt') await verifyData(etcdDataDir)
  const dataVersion = await readDataVersion(etcdDataDir).catch(ignoreUnreadableData)
  return { ...step, previous, binary: await selectBinary(context.etcdBinary, dataVersion) }
}

/**
 * Reads the member directory for `--check`, without modifying it.
 * @throws MemberUsageError if the directory already holds a member
 */
export async function inspectEmptyMemberDir ({ memberDir, etcdBinary }: JoinContext): Promise<EmptyLocalState> {
  const previous = await readMemberFile(memberDir)
  const step = decideNextStep(hasWal(memberDir.findEtcdDir()), previous)
  if (step.kind !== 'request') {
    throw new MemberUsageError('DataExists', `cannot run --check: ${memberDir.path} already contains a member`,
      { hint: 'To check a new member, use a different --name or --data-dir' })
  }
  return { ...step, previous, binary: await selectBinary(etcdBinary) }
}
