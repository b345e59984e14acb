/** Decides whether a cluster is known to have lost its quorum. These functions perform no I/O. */

/**
 * Reports whether some members of a list could have quorum. Half of the list is enough, because it may include a
 * learner, or lack the member that joined last.
 */
export function couldHaveQuorum (some: readonly string[], members: readonly string[]): boolean {
  return 2 * some.length >= members.length
}

/** What a command has seen of a cluster that it has ordered to stop. Members are identified by their peer URLs. */
export interface StopEvidence {
  /**
   * The membership according to each member that gave a verified response. A stored list will not do, because the
   * cluster may have grown since. If a majority of an outdated list has stopped, one of them reports a later list.
   */
  readonly memberLists: ReadonlyArray<readonly string[]>
  /** Under an orchestrator, all its nodes. Without a member list, any one of them could be the whole cluster. */
  readonly nodeUrls?: readonly string[] | undefined
  /** The members whose servers have signed that they are fenced. */
  readonly stoppedUrls: readonly string[]
  /** Where a verified member of another cluster runs now. Such a host reports no list. */
  readonly reassignedUrls: readonly string[]
  /** The members that are still running. */
  readonly runningUrls: readonly string[]
  /** The servers that have just signed that the cluster is serving. */
  readonly servingUrls: readonly string[]
  /** The servers that say that the cluster has quorum. Any host can say that, so the operator may overrule it. */
  readonly claimingUrls: readonly string[]
}

export type StopVerdict =
  /** The cluster has no quorum, even with the members at `urls`, which were not seen to stop. */
  | { readonly kind: 'stopped', readonly urls: readonly string[] }
  /** The operator has declared the members at `urls` lost, or the whole cluster if no member is known. */
  | { readonly kind: 'declared-lost', readonly urls: readonly string[] }
  /** The members at `urls` are running, and could have quorum. */
  | { readonly kind: 'running', readonly urls: readonly string[] }
  /** The cluster could have quorum with the members at `urls`, which did not respond. */
  | { readonly kind: 'silent', readonly urls: readonly string[] }
  /** An unverified server says that the cluster has quorum. `urls` has that server, and the silent members. */
  | { readonly kind: 'claimed', readonly urls: readonly string[] }
  /** Too few members responded to show what the membership is. */
  | { readonly kind: 'unreached' }

/**
 * Decides whether a cluster has stopped.
 * @param isAssumedLost true if the operator has declared the silent members lost. That never covers a running one.
 */
export function judgeStop (facts: StopEvidence, isAssumedLost: boolean): StopVerdict {
  const { nodeUrls = [], stoppedUrls, reassignedUrls, runningUrls, servingUrls, claimingUrls } = facts
  const memberLists = facts.memberLists.length > 0 ? facts.memberLists : nodeUrls.map(url => [url])
  const isRunning = (url: string): boolean => runningUrls.includes(url)
  const isGone = (url: string): boolean => stoppedUrls.includes(url) || reassignedUrls.includes(url)
  const mayRun = (url: string): boolean => isRunning(url) || !isGone(url)
  const couldServe = (isCounted: (url: string) => boolean): boolean =>
    memberLists.some(members => couldHaveQuorum(members.filter(isCounted), members))

  const isServing = couldServe(isRunning) || servingUrls.length > 0
  if (isServing) return { kind: 'running', urls: [...runningUrls, ...servingUrls] }
  const urls = [...new Set(memberLists.flat())].filter(mayRun)
  if (claimingUrls.length > 0) {
    // A verified member that runs makes the claim credible.
    if (runningUrls.length > 0) return { kind: 'running', urls: [...runningUrls, ...claimingUrls] }
    return { kind: isAssumedLost ? 'declared-lost' : 'claimed', urls: [...claimingUrls, ...urls] }
  }
  const unknown: StopVerdict = isAssumedLost ? { kind: 'declared-lost', urls: [] } : { kind: 'unreached' }
  if (memberLists.length === 0) return unknown
  // A reassigned host cannot reveal that a list is outdated, so it does not count toward the majority.
  const isUnconfirmed = (url: string): boolean => isRunning(url) || !stoppedUrls.includes(url)
  if (!couldServe(isUnconfirmed)) return { kind: 'stopped', urls }
  if (urls.length === 0) {
    // An orchestrated cluster has no members outside its nodes, whereas a host may have joined anywhere.
    const areAllNodesGone = nodeUrls.length > 0 && !nodeUrls.some(mayRun)
    return areAllNodesGone ? { kind: 'stopped', urls } : unknown
  }
  const silentUrls = urls.filter(url => !isRunning(url))
  if (silentUrls.length === 0) return { kind: 'running', urls }
  return isAssumedLost ? { kind: 'declared-lost', urls } : { kind: 'silent', urls: silentUrls }
}

/** Reports whether a command may treat the cluster as stopped. */
export function hasStopped ({ kind }: StopVerdict): boolean {
  return kind === 'stopped' || kind === 'declared-lost'
}

/**
 * Reports whether a fenced cluster can have quorum again. If not, stopping its successor would leave no cluster.
 * @param presentUrls the members whose hosts still have their data
 */
export function canRegainQuorum (members: readonly string[], presentUrls: readonly string[]): boolean {
  return 2 * presentUrls.length > members.length
}
