/** Gets a member's etcd ready to start, and runs it: its certificates, its flags, and what is noted of it. */
import { hasWal, moveDataAside } from '../etcd/storage/data-dir.ts'
import { parseFlags } from '../etcd/process/flags.ts'
import { readLocalMember } from '../etcd/storage/local-member.ts'
import type { EtcdExit } from '../etcd/process/spawn.ts'
import { leaveCluster } from './leave.ts'
import { giveBack } from './membership.ts'
import type { LetInOptions } from './membership.ts'
import { findEtcdDataDir } from './directory.ts'
import { withoutMembership, writeMemberFile } from './state-file.ts'
import type { MemberFile } from './state-file.ts'
import { ensureTls, tlsIn } from './certificates.ts'
import { chooseClientUrl } from './urls.ts'
import { refuseCopy, tellAddress, wayToTell } from './address-change.ts'
import { argsFor, runEtcd } from './runners/child-process.ts'

/** Often enough: certificates are renewed in the last third of their life, which is months. */
const RENEW_EVERY_MS = 24 * 3_600_000
/** Longer than the 5 s after a membership change in which etcd removes nobody. */
const LEAVE_MS = 8_000

export interface StartOptions extends Pick<
  LetInOptions, 'binary' | 'certDir' | 'etcdFlags' | 'signal' | 'tell' | 'token'
> {
  /** Write etcd's settings to this file as ETCD_* variables, and leave the start to somebody else. */
  readonly etcdEnvFile?: string | undefined
  /** Called with each line of etcd's log. */
  readonly onEtcdLine: (line: string) => void
}

export interface Prepared {
  readonly member: MemberFile
  /** etcd's flags. */
  readonly args: readonly string[]
  /** The cluster does not know its peer URL yet. */
  readonly isNewAddress: boolean
}

/** From here on the member counts as started: data that is missing later was lost. */
export async function prepare (
  options: Pick<StartOptions, 'certDir' | 'etcdEnvFile' | 'etcdFlags' | 'tell'>,
  dataDir: string,
  noted: MemberFile,
  initialCluster: readonly string[] | undefined
): Promise<Prepared> {
  const { certDir, etcdEnvFile, etcdFlags, tell } = options
  const { peerUrl, clientUrl: oldClientUrl } = noted
  // An etcd that somebody else starts may be running now: its own port would seem taken.
  const clientUrl = etcdEnvFile === undefined ? await chooseClientUrl(peerUrl, oldClientUrl) : oldClientUrl
  if (noted.etcd !== undefined && clientUrl !== oldClientUrl) tell({ kind: 'moved', from: oldClientUrl, to: clientUrl })
  const tls = certDir === undefined
    ? await ensureTls(dataDir, noted, why => { tell({ kind: 'warning', message: why }) })
    : tlsIn(certDir)
  const args = argsFor({ ...noted, clientUrl }, { dataDir, tls, initialCluster, etcdFlags })
  const own = await readLocalMember(findEtcdDataDir(dataDir))
  const isNewAddress = own !== undefined && !own.peerUrls.includes(peerUrl)
  if (isNewAddress) await refuseCopy(own, args)
  const flags = parseFlags(args)
  const member = await writeMemberFile(dataDir, {
    ...noted,
    clientUrl,
    phase: noted.phase === 'joined' ? 'joined' : 'started',
    etcd: {
      endpoint: flags.get('advertise-client-urls')?.split(',')[0] ?? clientUrl,
      ca: flags.get('trusted-ca-file'),
      cert: flags.get('peer-cert-file'),
      key: flags.get('peer-key-file')
    }
  })
  return { member, args, isNewAddress }
}

export async function run (
  options: StartOptions,
  dataDir: string,
  { member, args, isNewAddress }: Prepared
): Promise<EtcdExit> {
  let isVoter = member.phase === 'joined'
  let isGivenBack = Promise.resolve(false)
  // etcd may outlive its certificates. It reads them anew for each connection.
  const onUnrenewed = (why: string): void => { options.tell({ kind: 'warning', message: why }) }
  const renewal = setInterval(() => {
    if (options.certDir !== undefined) return
    ensureTls(dataDir, member, onUnrenewed).catch((error: unknown) => { onUnrenewed((error as Error).message) })
  }, RENEW_EVERY_MS)
  const end = await runEtcd(member, {
    ...options,
    dataDir,
    args,
    async onVoter () {
      isVoter = true
      // A full disk must not end a voter. Only the meaning of a later removal depends on this note.
      await writeMemberFile(dataDir, { ...member, phase: 'joined' }).catch(() => undefined)
    },
    async onLeader () {
      if (isNewAddress && !await tellAddress(member)) options.tell({ kind: 'warning', message: wayToTell(member) })
    },
    // A stopped learner keeps everybody else out, so its membership is given back. If it was promoted a moment ago, the
    // server does not take it back, and stopping it may cost the quorum: then it leaves by itself.
    async onStop () {
      if (isVoter || member.memberId === undefined) return
      isGivenBack = giveBack(options, member, async () => {
        const leaving = await leaveCluster(dataDir, LEAVE_MS).catch(() => undefined)
        return leaving?.kind === 'left'
      })
      await isGivenBack
    }
  }).finally(() => { clearInterval(renewal) })
  if (await isGivenBack) {
    await clear(dataDir, options.tell)
    await writeMemberFile(dataDir, withoutMembership(member))
  } else if (member.phase === 'started' && !hasWal(findEtcdDataDir(dataDir))) {
    // Without a WAL it never took part, so the membership is still unused.
    await writeMemberFile(dataDir, { ...member, phase: 'admitted' })
  }
  return end
}

/** Renames etcd's data, if there is any. */
export async function clear (dataDir: string, tell: LetInOptions['tell']): Promise<void> {
  const path = await moveDataAside(findEtcdDataDir(dataDir))
  if (path !== undefined) tell({ kind: 'set-aside', path })
}
