/** Runs the steps of `cert rotate-ca` on this host's node. */
import { groupByProgress } from '../admission/rules/rotation.ts'
import type { RotationView } from '../admission/rules/rotation.ts'
import { readLatestClientRecords } from '../api/status/client-certificates/records.ts'
import { formatClient, listUnrotated } from '../api/status/client-certificates/rules.ts'
import type { ClientRecord } from '../api/status/client-certificates/rules.ts'
import { describeRotation, formatMembers } from '../api/status/rotation.ts'
import { encodeJoinToken } from '../api/tokens/join-token.ts'
import { abandonRotation, checkAbandon } from '../cluster/rotation/abandon.ts'
import { checkFinish } from '../cluster/rotation/finish.ts'
import { planFinish } from '../cluster/rotation/plan.ts'
import type { FinishingNode } from '../cluster/rotation/plan.ts'
import {
  confirmStart, createRotation, fetchGrant, joinRotation, refuseRotation, toRotationToken
} from '../cluster/rotation/start.ts'
import { errorMessage, LockkeeperError, UsageError } from '../lib/errors.ts'
import { pollUntil } from '../lib/poll.ts'
import { sanitize } from '../lib/sanitize.ts'
import { recordMemberEvent, withMemberEtcd } from '../member/etcd/access.ts'
import { isListening } from '../member/etcd/urls.ts'
import type { Platform } from '../member/platform.ts'
import { rotationId } from '../member/rotation/secrets.ts'
import { readKnownServers } from '../member/state/cluster-cache.ts'
import { isActive, readMemberFile } from '../member/state/member-file.ts'
import type { ActiveMember } from '../member/state/member-file.ts'
import { readRotation } from '../member/state/rotation-file.ts'
import { ignoreUnreadableData } from '../member/storage/data-file.ts'
import { readOtherPeerUrls } from '../member/storage/local-member.ts'
import { fingerprint } from '../pki/certificates.ts'
import { createClusterPki } from '../pki/trust/pki-dir.ts'
import type { Rotation } from '../pki/trust/rotation-record.ts'
import { readServerFile } from '../server/server-file.ts'
import type { ServerFile } from '../server/server-file.ts'
import { confirm } from './confirm.ts'
import { environment } from './environment.ts'
import { runInstaller } from './installer.ts'
import type { InstallerFlags } from './installer.ts'
import { readJoinToken } from './operands.ts'
import { printWait } from './output/warnings.ts'
import { choosePlatform, chooseRestarter } from './platform.ts'
import { resolveTarget } from './target.ts'

const SERVER_POLLING = { intervalMs: 100, timeoutMs: 30_000 }
const PAGE_ADVICE = 'The server has a new certificate. Reload any open status page, or run `lockkeeper status --open`.'

interface NodeFlags {
  readonly dataDir: string
}

export interface StartFlags extends NodeFlags, Pick<InstallerFlags, 'yes'> {
  readonly tokenFile?: string
  readonly pkiDir?: string
}

export type FinishFlags = NodeFlags & InstallerFlags
export type AbandonFlags = NodeFlags & Pick<InstallerFlags, 'yes'>

interface RotatingNode extends FinishingNode {
  readonly server: ServerFile | undefined
  readonly serverDir: string
}

/** @throws UsageError unless this host has a member whose CAs are Lockkeeper's to rotate */
async function openNode ({ dataDir }: NodeFlags, { keepsRoot = false } = {}): Promise<RotatingNode> {
  const refuse = (cause: string, hint: string | undefined): UsageError =>
    new UsageError(`cannot rotate the CAs: ${cause}`, { code: 'NotStandalone', hint })
  const { rotationBlocker } = environment
  if (rotationBlocker !== undefined) throw refuse(rotationBlocker.summary, rotationBlocker.hint)
  const { node, asOwner, dataDir: serverDir } = await resolveTarget({ dataDir }, { keepsRoot })
  if (node?.standalone === false) {
    throw refuse('another tool runs this cluster, and owns them', 'Rotate them with that tool')
  }
  const memberDir = node?.memberDir
  const member = memberDir && await asOwner(async () => readMemberFile(memberDir))
  if (memberDir === undefined || !isActive(member)) {
    throw refuse(`no member found in ${dataDir}`, 'Run this command on a node of the cluster, or set --data-dir')
  }
  return { platform: choosePlatform(memberDir), member, server: node?.server, serverDir, asOwner }
}

function report (...lines: readonly string[]): void {
  for (const line of lines) process.stderr.write(`${sanitize(line)}\n`)
}

/** Runs `cert rotate-ca start`. Only the token goes to stdout. */
export async function start (flags: StartFlags): Promise<void> {
  const { tokenFile, pkiDir } = flags
  // Both come before dropping privileges, because the member's user may have no access to the files.
  const source = tokenFile === undefined
    ? { pki: await createClusterPki(pkiDir, `@${Math.floor(Date.now() / 1_000)}`) }
    : { token: await readJoinToken(undefined, tokenFile, new AbortController().signal) }
  const { platform, member, server, serverDir } = await openNode(flags)
  const { memberDir, remedies } = platform
  if (server !== undefined && server.canRotate !== true) {
    throw refuseRotation('start the rotation', {
      summary: 'this node\'s server is an older version', hint: `To upgrade, ${remedies.restartMembers}`
    })
  }
  const isServerRunning = server !== undefined && await isListening(server.localUrl)
  const isRepeated = (await readRotation(memberDir))?.phase === 'started'
  if (source.token === undefined) {
    const urls = [server?.url, ...await readKnownServers(memberDir, member)].filter(url => url !== undefined)
    await createRotation(memberDir, member, source.pki, {
      isChosen: pkiDir !== undefined,
      servers: [...new Set(urls)],
      confirm: async question => confirm(question, flags.yes === true),
      onWait: printWait
    })
  } else {
    await joinRotation(memberDir, member, source.token)
  }
  const progress = await confirmStart(platform)
  const rotation = await readRotation(memberDir)
  if (progress === undefined || rotation === undefined) throw new LockkeeperError('the rotation has ended meanwhile')
  if (!isRepeated) await recordMemberEvent(member, 'rotation-start')
  if (isServerRunning) await awaitServer(platform, serverDir, rotation)
  if (source.token === undefined) {
    const token = toRotationToken(rotation)
    const served = await fetchGrant(token)
    if (!served.ok) {
      throw new LockkeeperError('the rotation has started, but no server offers the new CAs', {
        code: 'RotationIncomplete', evidence: [served.message], hint: `To start the server, ${remedies.startServer}`
      })
    }
    process.stdout.write(`${encodeJoinToken(token)}\n`)
  }
  const { message, remediation } = describeRotation(progress)
  report(message, remediation)
  if (isServerRunning) report(PAGE_ADVICE)
}

/** Waits until this node's server has restarted with the new CAs. */
async function awaitServer ({ remedies }: Platform, serverDir: string, rotation: Rotation): Promise<void> {
  const isBack = await pollUntil(async () => {
    const server = await readServerFile(serverDir)
    return server?.rotationId === rotationId(rotation) && isListening(server.localUrl)
  }, SERVER_POLLING)
  if (isBack) return
  throw new LockkeeperError('this node has the new CAs, but its server has not restarted with them', {
    code: 'RotationIncomplete', hint: `To start the server, ${remedies.startServer}. Then run this command again`
  })
}

/** Runs `cert rotate-ca abandon`. */
export async function abandon (flags: AbandonFlags): Promise<void> {
  const { platform, member } = await openNode(flags)
  const check = await checkAbandon(platform.memberDir, member)
  const { rotation, etcdError } = check
  if (rotation !== undefined && etcdError !== undefined) await confirmUnchecked(platform, member, etcdError, flags)
  if (rotation !== undefined && etcdError === undefined) {
    const reissued = (await readClients(member)).filter(({ ca }) => ca === fingerprint(rotation.etcd.next.cert))
    await confirmClients(reissued, 'trust only the new CA, and fail until they get another certificate', flags)
  }
  const progress = await abandonRotation(platform, member, check)
  if (rotation?.phase === 'started' && etcdError === undefined) await recordMemberEvent(member, 'rotation-abandon')
  const outcome = rotation === undefined ? 'takes part in no rotation, and keeps its CAs' : 'uses the old CAs'
  process.stdout.write(`${sanitize(`${member.node} ${outcome}.${describeRemaining(progress)}`)}\n`)
}

/** Only the operator can know that no other member has finished. */
async function confirmUnchecked (
  { memberDir }: Platform, member: ActiveMember, etcdError: string, { yes }: AbandonFlags
): Promise<void> {
  report(`warning: cannot check the other members and the clients: ${etcdError}`)
  const peers = await readOtherPeerUrls(memberDir.findEtcdDir(), member.memberId).catch(ignoreUnreadableData)
  if (peers?.length === 0) return
  await confirm('If another member has run `finish`, this one is cut off until it runs `start` again. Continue?',
    yes === true)
}

function describeRemaining (progress: RotationView | undefined): string {
  if (progress === undefined) return ' Run this command on any other node that has started, and reissue new clients.'
  const { started } = groupByProgress(progress)
  return started.length === 0 ? '' : ` Run this command on ${formatMembers(started)} too.`
}

async function readClients (member: ActiveMember): Promise<readonly ClientRecord[]> {
  const read = await withMemberEtcd(member, async ({ store }) => readLatestClientRecords(store))
  if (read.ok) return read.records
  throw new LockkeeperError(`cannot list the clients: ${read.message}`, {
    runbook: '"Missing records" in docs/clients.md'
  })
}

/** @param consequence completes "These clients …" */
async function confirmClients (
  clients: readonly ClientRecord[], consequence: string, { yes, dryRun }: Pick<InstallerFlags, 'yes' | 'dryRun'>
): Promise<void> {
  if (clients.length === 0) return
  report(`These clients ${consequence}:`, ...clients.map(client => `  ${formatClient(client)}`))
  if (dryRun !== true) await confirm('Continue?', yes === true)
}

/** Runs `cert rotate-ca finish`. */
export async function finish (flags: FinishFlags): Promise<void> {
  const selected = await openNode(flags, { keepsRoot: true })
  const { memberDir } = selected.platform
  const restarter = await chooseRestarter(selected.platform, selected.member.node)
  const node = restarter.needsSystemd ? selected : await openNode(flags)
  const { member, asOwner } = node
  const rotation = await asOwner(async () => checkFinish(memberDir, member))
  if (rotation?.phase === 'started') {
    // An attacker must not be able to prevent the lock-out by making the records unreadable.
    const clients = await asOwner(async () => readClients(member)).catch(async (error: unknown) => {
      report(`warning: ${errorMessage(error)}`)
      await confirm('Does every client have a new certificate?', flags.yes === true || flags.dryRun === true)
      return []
    })
    const unrotated = listUnrotated(clients, fingerprint(rotation.etcd.next.cert), Date.now())
    await confirmClients(unrotated, 'will lose access, or will go on trusting the old CA', flags)
  }
  await runInstaller(flags, async () => planFinish(node, rotation, restarter), restarter)
}
