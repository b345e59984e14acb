/** Decides whether a host with `--bootstrap-expect` starts its member, joins the cluster or creates it. */
import { isIP } from 'node:net'
import { listServers } from '../../api/tokens/join-token.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { parseToken } from '../../api/tokens/token.ts'
import { UsageError } from '../../lib/errors.ts'
import { isLocalAddress, urlHost } from '../../lib/net.ts'
import { listCandidatePeerUrls } from '../../member/etcd/urls.ts'
import { isSameCa } from '../../pki/authority.ts'
import { contest, identifyElection } from './contest.ts'
import { keepInMemory, openBallot } from './election/ballot-file.ts'
import type { BallotStore } from './election/ballot-file.ts'
import { holdElection } from './election/election.ts'
import type { WaitListener } from './election/election.ts'
import { randomId } from './election/ids.ts'
import { describeWait } from './election/messages.ts'
import { removeReport, writeReport } from './election/report.ts'
import type { ElectionReport } from './election/report.ts'
import { decideElection, findJoinOnlyReason } from './election/rules.ts'
import type { ElectionFacts, ElectionStep } from './election/rules.ts'
import { listPeerUrls } from './election/survey.ts'
import { preSharedPath, readPreShared, toBootstrapWindow } from './pre-shared.ts'
import type { PreSharedFile } from './pre-shared.ts'
import { checkCandidate, inspectHost } from './preflight.ts'
import type { BootstrapRequest, Founding } from './preflight.ts'

export interface GroupRequest extends BootstrapRequest {
  readonly expect: number
  /** The value of --name. */
  readonly name: string | undefined
  /** Whether an option sets the address of the first member. */
  readonly hasOwnAddress: boolean
  /** Called only if the host is empty. */
  readonly readToken: () => Promise<JoinToken>
  readonly onWait: WaitListener
}

type GroupStart =
  /** The host has a member, or another trace of a cluster. It does what it would without the option. */
  | { readonly kind: 'abstain' }
  /** `token` also lists the servers that were found, because the URL may lead to hosts that have none yet. */
  | { readonly kind: 'join', readonly token: JoinToken }
  | { readonly kind: 'found' } & Founding

/**
 * Waits until the cluster exists, or this host is elected to create it. A dry run changes nothing, and does not wait
 * for other hosts.
 * @throws UsageError if the directory and the token do not suit each other
 * @throws LockkeeperError if this host could not run the first member, or the signal aborts
 */
export async function prepareGroupStart (request: GroupRequest): Promise<GroupStart> {
  if (request.isDryRun === true) return decideGroupStart(request)
  // The report only informs, so a failure to write or delete it must not stop the host.
  const { serverDir } = request
  const start = await decideGroupStart(request, async report => writeReport(serverDir, report).catch(() => undefined))
  await removeReport(serverDir).catch(() => undefined)
  return start
}

async function decideGroupStart (
  request: GroupRequest, onReport?: (report: ElectionReport) => Promise<void>
): Promise<GroupStart> {
  const { serverDir, pkiDir, expect, listen, peers = [], isDryRun = false, onWait, signal } = request
  if ((await inspectHost(request)).kind !== 'bootstrap') return { kind: 'abstain' }
  const file = await requirePreShared(pkiDir)
  const token = await request.readToken()
  const window = toBootstrapWindow(file)
  const electionId = identifyElection(token.ca, window)
  const stored = await openBallot(serverDir, electionId, request.name)
  const ballots = isDryRun ? keepInMemory(stored.read()) : stored
  const urls = [...listServers(token), ...listPeerUrls(peers, listen.port)]
  const serverNames = listServers(token).map(urlHost)
  const join = (serverUrls: readonly string[]): GroupStart =>
    ({ kind: 'join', token: { ...token, fallbackServers: [...token.fallbackServers ?? [], ...serverUrls] } })

  // For years, every host ends here. It needs neither the directory's keys nor a port.
  const election = { electionId, expect, window, ballots, onWait, onReport, signal }
  const { step, facts } = await holdElection(
    { ...election, search: { urls, ca: token.ca, serverNames }, processId: randomId(), readDialers: () => undefined },
    facts => decideEntry(facts, request)
  )
  if (step.kind === 'join') return join(facts.sightings.filter(({ kind }) => kind === 'server').map(({ url }) => url))

  const candidate = await checkCandidate(request)
  requireOwnToken(token, candidate.spec.pki.clusterCa.cert, file)
  await keepDiskId(ballots)
  const decide = (facts: ElectionFacts): ElectionStep =>
    skipWaitInDryRun(decideElection(facts), facts, request, 'found')
  const result = await contest(candidate, {
    ...election, urls, serverNames, decide, listen: isDryRun ? undefined : listen, reliesOnToken: peers.length === 0
  })
  if (result.step.kind !== 'found') return join(result.evidence.flatMap(item => 'url' in item ? item.url : []))
  const routedUrl = request.hasOwnAddress ? undefined : await routePeerUrl(result.hostUrls, token.server)
  const peerUrl = routedUrl ?? candidate.spec.peerUrl
  // A local joiner may have started in the meantime.
  if ((await inspectHost(request)).kind === 'bootstrap') {
    return { kind: 'found', spec: { ...candidate.spec, peerUrl, serverUrls: listServers(token) }, close: result.close }
  }
  result.close()
  return { kind: 'abstain' }
}

/** Waits for a server for as long as the host may only join. */
function decideEntry (facts: ElectionFacts, request: GroupRequest): ElectionStep | { readonly kind: 'enter' } {
  const step = decideElection(facts)
  if (step.kind === 'wait' && findJoinOnlyReason(facts) === undefined) return { kind: 'enter' }
  return skipWaitInDryRun(step, facts, request, 'join')
}

function skipWaitInDryRun (
  step: ElectionStep, facts: ElectionFacts, { isDryRun, onWait }: GroupRequest, assumed: 'join' | 'found'
): ElectionStep {
  if (isDryRun !== true || step.kind !== 'wait' || step.reason === 'listening') return step
  onWait(step.reason, describeWait(step.reason, facts))
  return { kind: assumed }
}

/** Chooses the founder's address as a joiner would, so that it is on the network of the hosts that have elected it. */
async function routePeerUrl (hostUrls: readonly string[], externalUrl: string): Promise<string | undefined> {
  const remoteUrls = hostUrls.filter(url => !isLocalAddress(urlHost(url)))
    .toSorted((a, b) => isIP(urlHost(a)) - isIP(urlHost(b)))
  return remoteUrls.length === 0 ? undefined : (await listCandidatePeerUrls(remoteUrls, externalUrl))[0]
}

/** Other hosts may promise an ID as soon as they see it, so it must survive a crash. */
async function keepDiskId (ballots: BallotStore): Promise<void> {
  await ballots.write(ballots.read())
}

async function requirePreShared (pkiDir: string | undefined): Promise<PreSharedFile> {
  const file = pkiDir === undefined ? undefined : await readPreShared(pkiDir)
  if (file !== undefined) return file
  const problem = pkiDir === undefined ? 'it requires --pki-dir' : `${preSharedPath(pkiDir)} does not exist`
  throw new UsageError(`cannot use --bootstrap-expect: ${problem}`,
    { hint: 'Give every host the directory that `lockkeeper token pre-shared` has created' })
}

/** The new cluster would reject any other token, and so would never get its second member. */
function requireOwnToken (token: JoinToken, ca: string, { tokens }: PreSharedFile): void {
  const id = parseToken(token.bearer)?.id
  if (isSameCa(token.ca, ca) && tokens.some(({ record }) => record.id === id)) return
  throw new UsageError('cannot create a cluster: the token is not one of those in --pki-dir, and no server responds',
    { hint: 'Use the token that `lockkeeper token pre-shared` printed for this directory' })
}
