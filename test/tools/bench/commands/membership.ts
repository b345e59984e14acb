/** Adds a second voter and removes it: by hand, with the commands, and with the client. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { formatMemberToken } from '../../../../src/api/tokens/member-secret.ts'
import { requestMembership } from '../../../../src/client.ts'
import { hexId, memberId } from '../../../../src/lib/etcd.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import { createCsr } from '../../../../src/pki/certificates.ts'
import { startMember } from '../../../support/etcd.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { spawnEtcd } from '../../../support/etcd-process.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { createJoinToken, startVoter, temporaryDirectory } from '../../../support/server.ts'
import { until } from '../../../support/until.ts'
import { withMethodName, withTeardown } from '../benchmark.ts'
import { compare, time } from './compare.ts'
import type { Comparison } from './compare.ts'
import { memberListCall } from './routes.ts'
import { runCommand } from './subject.ts'
import type { Subject } from './subject.ts'

/** etcd removes a voter only after the others have been connected for 5 s. */
const SETTLE_MS = 6_000
const SIGNING_REPEATS = 15

interface Joiner {
  readonly name: string
  readonly peerUrl: string
  readonly dataDir: string
  readonly token: string
}

/** Joins a member, until it is a voter that serves clients. Returns the function that removes it. */
type JoinMethod = (scope: Teardown, subject: Subject, joiner: Joiner) => Promise<() => Promise<unknown>>

export async function timeMembership (subject: Subject): Promise<Comparison[]> {
  const signing: Comparison[] = []
  const byHand = await timeJoinAndRemoval(subject, 'by-hand', joinByHand)
  const command = await timeJoinAndRemoval(subject, 'command', joinWithCommand)
  const client = await timeJoinAndRemoval(subject, 'client', joinWithClient, async joiner => {
    signing.push(...await timeSigning(subject, joiner))
  })
  const addition = { baseline: 'MemberAdd, etcd, MemberPromote', baselineMs: byHand.joinMs }
  const removal = { baseline: 'etcdctl member remove', baselineMs: byHand.removalMs }
  return [
    { job: 'join, until a voter', ms: command.joinMs, ...addition },
    { job: 'requestMembership, until a voter', ms: client.joinMs, ...addition },
    { job: 'leave', ms: command.removalMs, ...removal },
    { job: 'member remove', ms: client.removalMs, ...removal },
    ...signing
  ]
}

async function timeJoinAndRemoval (
  subject: Subject, name: string, method: JoinMethod, whileVoter?: (joiner: Joiner) => Promise<void>
): Promise<Record<'joinMs' | 'removalMs', number>> {
  return withMethodName(name, async () => withTeardown(async scope => {
    const dataDir = join(await temporaryDirectory(scope), name)
    const joiner = { name, dataDir, peerUrl: await freeUrl('https'), token: await createJoinToken(subject.node) }
    const startMs = performance.now()
    const remove = await method(scope, subject, joiner)
    const joinMs = performance.now() - startMs
    await Promise.all([sleep(SETTLE_MS), whileVoter?.(joiner)])
    return { joinMs, removalMs: await time(remove) }
  }))
}

const joinByHand: JoinMethod = async (scope, { etcd, tls, etcdctl }, { name, peerUrl, dataDir }) => {
  const voters = (await etcd.list()).map(voter => `${voter.name}=${voter.peerUrls[0]!}`)
  const { id } = await etcd.addLearner(peerUrl)
  const initialCluster = [...voters, `${name}=${peerUrl}`]
  const member = await startMember(scope, { name, peerUrl, dataDir, tls, initialCluster, state: 'existing' })
  await member.ready()
  await until('the learner is promoted', async () => {
    // The server promotes it too.
    const isLearner = (await etcd.list()).some(listed => listed.id === id && listed.isLearner)
    if (isLearner) await etcd.promote(id)
    return true
  })
  return async () => etcdctl('member', 'remove', hexId(memberId(id)))
}

const joinWithCommand: JoinMethod = async (scope, _subject, { name, peerUrl, dataDir, token }) => {
  await startVoter(scope, token, `--name=${name}`, `--peer-url=${peerUrl}`, `--data-dir=${dataDir}`)
  return async () => runCommand('leave', `--data-dir=${dataDir}`)
}

const joinWithClient: JoinMethod = async (scope, { lockkeeper }, joiner) => {
  const member = await requestMembership(joiner)
  const etcd = spawnEtcd(member.etcdBinary, member.etcdArgs)
  scope.teardown(async () => etcd.terminate('SIGKILL'))
  await Promise.all([etcd.ready(), member.waitUntilVoter()])
  return async () => lockkeeper('member', 'remove', '--yes', joiner.name)
}

/** Only a member that has joined has the secret that this route requires. */
async function timeSigning (subject: Subject, { dataDir, peerUrl }: Joiner): Promise<Comparison[]> {
  const member = (await readMemberFile(new MemberDir(dataDir)))!
  const token = formatMemberToken(member.memberId!, member.secret!)
  const { request } = await createCsr([new URL(peerUrl).hostname])
  const path = '/v1beta1/certificates'
  const run = async (): Promise<string> => subject.request({ method: 'POST', path, token, body: { request } })
  return compare(SIGNING_REPEATS, [{ name: `POST ${path}`, run, baselines: [memberListCall(subject)] }])
}
