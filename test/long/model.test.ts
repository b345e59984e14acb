/**
 * Whether test/sim/etcd.ts, the model of etcd that the simulation uses, is true: random sequences of membership calls,
 * starts, kills and lost disks happen to it and to real etcd processes at the same time.
 *
 * Compared are the kind of each answer and, once nothing is under way any more after a step, what each host shows:
 * whether its etcd runs or why it has ended, its leader, to whom it is connected, and the members that it knows.
 *
 * Not compared is what depends on a race or on chance: answers while a leader is elected, a connection is made or a
 * learner loads; how long anything takes; who is elected (the simulated etcd is told); whether a write that nobody
 * answered is made later (a sequence ends there). Nor are networks that fail in part, leases and watches.
 *
 * LOCKKEEPER_ETCD_BINARY chooses the etcd, MODEL_SEQUENCES how many sequences there are, MODEL_SEED the first seed, and
 * MODEL_AT_ONCE how many run at a time. With 32 of them, two idle cores and TMPDIR in memory, 1,000 take 12 minutes.
 */
import t from 'tap'
import type { Member } from '../../src/admission/rules/types.ts'
import { findEtcd } from '../../src/etcd/process/binary.ts'
import { formatVersion, requiresAllVoters } from '../../src/etcd/version.ts'
import { Random } from '../sim/engine.ts'
import { Twins, UNANSWERED } from '../support/differential.ts'
import type { Answers, Host } from '../support/differential.ts'

const SEQUENCES = Number(process.env['MODEL_SEQUENCES'] ?? 100)
const FIRST_SEED = Number(process.env['MODEL_SEED'] ?? 1)
/** Most of a sequence is waiting. But when this process is short of time, etcd's answers come too late. */
const AT_ONCE = Number(process.env['MODEL_AT_ONCE'] ?? 16)
const STEPS = 8

interface Step {
  readonly text: string
  /** @returns nothing when etcd was not asked */
  readonly run: () => Promise<Answers | undefined>
}

/** Draws one of the steps that are possible now. */
function draw (random: Random, twins: Twins): Step {
  const { hosts, model } = twins
  const memberOf = ({ ids }: Host): Member | undefined => model.members.find(({ id }) => id === ids.simulated)
  const steps: Step[] = []
  const offer = (weight: number, text: string, among: readonly Host[], run: (host: Host) => Promise<unknown>): void => {
    if (among.length === 0) return
    const host = random.pick(among)
    const step = { text: `${text} ${host.name}`, run: async () => await run(host) as Answers | undefined }
    steps.push(...Array.from({ length: weight }, () => step))
  }

  const running = hosts.filter(({ node }) => node.isUp)
  const down = hosts.filter(host => !host.node.isUp && (memberOf(host) !== undefined || host.node.hasData))
  // Without data, etcd ends at once when no member describes the cluster to it. One that was removed may not have heard
  // of it, and waits then.
  const isDescribed = running.some(({ node }) => node.hasData)
  // Two members that both start for the first time ask each other, and those of etcd 3.5 may wait for ever.
  const isFirstStarting = running.some(({ node }) => !node.hasData)
  const canStart = (host: Host): boolean => {
    return host.node.hasData ? isDescribed || memberOf(host) !== undefined : isDescribed && !isFirstStarting
  }
  offer(6, 'start', down.filter(canStart), async host => twins.startEtcd(host))
  offer(3, 'kill', running, async host => twins.killEtcd(host))
  offer(2, 'lose the disk of', isDescribed ? down.filter(({ node }) => node.hasData) : [], async host => {
    return twins.wipeDisk(host)
  })

  const answering = running.filter(({ node }) => node.answersClients)
  if (answering.length === 0) return random.pick(steps)
  const via = random.pick(answering)
  const add = (isLearner: boolean) => async ({ peerUrl }: Host): Promise<Answers> => {
    return twins.ask(via, 'Cluster.MemberAdd', () => ({ peerURLs: [peerUrl], isLearner }))
  }
  const promote = async (host: Host): Promise<Answers> => {
    return twins.ask(via, 'Cluster.MemberPromote', idOf => ({ ID: idOf(host) }))
  }
  const strangers = hosts.filter(host => memberOf(host) === undefined)
  offer(5, `${via.name}: add the learner`, strangers, add(true))
  offer(1, `${via.name}: add the voter`, strangers, add(false))
  offer(1, `${via.name}: add again`, hosts.filter(host => memberOf(host) !== undefined), add(random.chance(0.5)))
  offer(5, `${via.name}: promote`, hosts.filter(host => memberOf(host)?.isLearner === true), promote)
  offer(1, `${via.name}: promote`, hosts, promote)
  offer(3, `${via.name}: remove`, hosts, async host => {
    const answers = await twins.ask(via, 'Cluster.MemberRemove', idOf => ({ ID: idOf(host) }))
    // One that removes itself may end before it has answered.
    return host === via && answers.simulated === 'ok' && answers.real === UNANSWERED ? undefined : answers
  })
  offer(1, 'list the members at', [via], async host => {
    return twins.ask(host, 'Cluster.MemberList', () => ({ linearizable: true }))
  })
  offer(1, 'write much at', [via], async host => twins.write(host))
  return random.pick(steps)
}

/** @returns what went wrong */
async function runSequence (binary: string, everyVoter: boolean, seed: number): Promise<string | undefined> {
  const random = new Random(seed)
  const voters = random.pick([1, 1, 1, 2, 3])
  const history = [`seed ${seed}, ${voters} voters`]
  let twins: Twins | undefined
  try {
    const address = `127.${1 + process.pid % 250}.${Math.floor(seed / 250) % 250}.${1 + seed % 250}`
    twins = await Twins.start({ binary, requiresAllVoters: everyVoter, voters, address, seed })
    for (let count = 0; count < STEPS; count++) {
      const { text, run } = draw(random, twins)
      // Otherwise most changes of the members are refused.
      if (twins.model.voters.length > 1 && random.chance(0.5)) await twins.connectedForLong()
      history.push(text)
      const answers = await run()
      if (answers !== undefined) {
        history.push(`  ${answers.real}`)
        if (answers.simulated !== answers.real) throw new Error(`the simulated etcd answers ${answers.simulated}`)
        if (answers.real === UNANSWERED) return undefined
      }
      await twins.settled()
    }
    return undefined
  } catch (error) {
    return [...history, error instanceof Error ? error.message : String(error)].join('\n')
  } finally {
    await twins?.close()
  }
}

t.test('the model of etcd answers as etcd does', async t => {
  const found = await findEtcd()
  if (!found.ok) throw new Error(found.message)
  const version = formatVersion(found.etcd.version)
  const beganAtMs = performance.now()
  let next = FIRST_SEED
  let alike = 0
  const work = async (): Promise<void> => {
    while (next < FIRST_SEED + SEQUENCES) {
      const problem = await runSequence(found.etcd.path, requiresAllVoters(version), next++)
      if (problem === undefined) alike++
      else t.fail(problem)
    }
  }
  await Promise.all(Array.from({ length: AT_ONCE }, work))
  t.equal(alike, SEQUENCES, `${alike} sequences alike on etcd ${version}`)
  t.comment(`${alike} sequences alike on etcd ${version} in ${Math.round((performance.now() - beganAtMs) / 1_000)} s`)
})
