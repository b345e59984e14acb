/** Who decides between competing restores. Hosts look for rivals. A platform with shared state can choose instead. */
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import { verifyStep } from '../plan/transaction.ts'
import type { Step, Transaction } from '../plan/transaction.ts'
import { NO_ARBITER_FACTS } from './rules.ts'
import type { ArbiterFacts, RestoreFacts } from './rules.ts'

export interface Arbiter {
  /** True if it chooses one cluster, and stops the others even if they are serving. The chosen one never yields. */
  readonly isBinding: boolean
  /** Reads what the arbiter knows, before the old members are surveyed. */
  consult: () => Promise<Consultation>
  /** Reports whether an interrupted restore has had no effect yet, and so needs its evidence again. */
  isPending: (record: RestoreRecord) => Promise<boolean>
  /** Plans the steps that let a restore go on once its files are in place, before any old member is fenced. */
  planDecision: (contender: Contender) => Step[]
  /** Reports whether the member on a host gets its notice from the arbiter, so that no server has to reach it. */
  notifies: (host: string) => boolean
}

interface Consultation {
  /** Unverified notices that have not been withdrawn. */
  readonly notices: readonly FenceNotice[]
  readonly assess: (survey: Pick<RestoreFacts, 'clusters' | 'ownUrls'>) => ArbiterFacts
}

/** A restore, as its arbiter sees it. Only a step may call the functions. */
export interface Contender {
  /** True if the old cluster may have recovered since the restore checked, or another restore may have replaced it. */
  readonly mayBeOutdated: boolean
  readonly getRecord: () => RestoreRecord
  /** Signs the notices against the old clusters, for a time in milliseconds since the epoch. */
  readonly signNotices: (atMs: number) => FenceNotice[]
  /** Records that a binding arbiter has chosen this restore, and has published its notices for that time. */
  readonly onChosen: (atMs: number) => void
  /** Fences the restored member and throws, if another cluster has quorum. */
  readonly yieldToRivals: (transaction: Transaction) => Promise<void>
}

/** Hosts share no state, so each restore looks for rivals, and yields to them. */
export const HOST_ARBITER: Arbiter = {
  isBinding: false,
  consult: async () => ({ notices: [], assess: () => NO_ARBITER_FACTS }),
  isPending: async () => false,
  planDecision: ({ mayBeOutdated, yieldToRivals }) =>
    mayBeOutdated ? [verifyStep('check again that no other cluster has quorum', yieldToRivals)] : [],
  notifies: () => false
}
