/** Tells an interrupted install from a state that an operator has chosen. These functions perform no I/O. */
import type { MissingService } from '../../member/platform.ts'
import type { ServiceStatus } from './systemctl.ts'

export interface SetupFacts {
  /** False if the operator has uninstalled the services, or manages them by hand. */
  readonly isManagedByInstaller: boolean
  readonly member: {
    readonly isFenced: boolean
    readonly isEnabled: boolean
    /** The installer writes the checksum last, so a member that an operator has disabled still has one. */
    readonly hasChecksum: boolean
    /** True if some process listens at the member's peer URL. */
    readonly isListening: boolean
  }
  readonly server: {
    /** True for a standalone node with the CA keys. */
    readonly isExpected: boolean
    readonly isEnabled: boolean
    readonly hasRun: boolean
  }
  /** True if systemd says so. */
  readonly isSyncStopped: boolean
}

/** Returns the service that an active member needs, and that was not set up or does not run. */
export function decideMissingService (facts: SetupFacts): MissingService | undefined {
  const { isManagedByInstaller, member, server } = facts
  if (!isManagedByInstaller || member.isFenced) return undefined
  const isMemberSetUp = member.isEnabled || member.hasChecksum
  if (!isMemberSetUp) return member.isListening ? undefined : 'member'
  const wasServerSetUp = server.isEnabled || server.hasRun
  if (server.isExpected && !wasServerSetUp) return 'server'
  return facts.isSyncStopped && member.isListening ? 'sync' : undefined
}

export interface UnitFacts {
  /** The installer writes this unit before the token and etcd.service. */
  readonly hasSyncUnit: boolean
  /** True for any etcd.service in /etc, even one that is masked or does not run Lockkeeper. */
  readonly hasMemberUnit: boolean
  readonly isMemberEnabled: boolean
  readonly memberStatus: ServiceStatus
}

/** Reports whether an install was interrupted before it wrote etcd.service, so that no member needs its files. */
export function isPartialInstall ({ hasSyncUnit, hasMemberUnit, isMemberEnabled, memberStatus }: UnitFacts): boolean {
  // An operator may have edited, masked or deleted the unit of a member that is still in its cluster.
  const mayHaveMember = hasMemberUnit || isMemberEnabled || memberStatus !== 'stopped'
  return hasSyncUnit && !mayHaveMember
}

interface RestoreTakeoverFacts {
  /** True if an interrupted restore has put its files in place. */
  readonly hasUnfinishedRestore: boolean
  readonly isMemberEnabled: boolean
  readonly willMoveAside: boolean
}

/**
 * Reports whether an install would start a restored cluster that nothing else starts. Only `restore` may do that,
 * because it first checks that the old cluster has not recovered.
 */
export function wouldStartRestoredCluster (facts: RestoreTakeoverFacts): boolean {
  return facts.hasUnfinishedRestore && !facts.isMemberEnabled && !facts.willMoveAside
}
