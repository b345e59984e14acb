/**
 * Differential test of the simulation's etcd model (test/tools/sim/etcd.ts). It applies random sequences of
 * membership calls, starts, kills and disk wipes to both the model and a real cluster.
 *
 * The test compares the outcome of every call. Once a step has finished, it also compares each host's state: whether
 * etcd is running (or why it exited), its leader, its connected peers and its member list.
 *
 * It does not compare nondeterministic behavior:
 * - timing, and responses during an election, connection setup or a learner's initial sync
 * - election results (the model follows the real leader)
 * - whether a timed-out write commits later (a timeout ends the sequence)
 *
 * Partitions, leases and watches are not covered.
 *
 * Environment variables:
 * - LOCKKEEPER_ETCD_BINARY: the etcd binary to compare against
 * - MODEL_SEQUENCES: the number of sequences
 * - MODEL_SEED: the first seed
 * - MODEL_CONCURRENCY: the number of sequences that run concurrently
 *
 * At a concurrency of 32, with two idle cores and TMPDIR in memory, 1,000 sequences take 12 minutes.
 */
import t from 'tap'
import { formatVersion, requiresAllVoters } from '../../../src/etcd/version.ts'
import { errorMessage } from '../../../src/lib/errors.ts'
import type { Member } from '../../../src/lib/etcd.ts'
import { findEtcd } from '../../../src/member/etcd/binary.ts'
import { Random } from '../../tools/sim/engine.ts'
import { ClusterPair, UNKNOWN_OUTCOME } from './differential.ts'
import type { Host, Outcomes } from './differential.ts'

const SEQUENCE_COUNT = Number(process.env['MODEL_SEQUENCES'] ?? 100)
const FIRST_SEED = Number(process.env['MODEL_SEED'] ?? 1)
/** Sequences are mostly idle, but too many of them starve this process of CPU and cause spurious timeouts. */
const CONCURRENCY = Number(process.env['MODEL_CONCURRENCY'] ?? 16)
const STEPS_PER_SEQUENCE = 8

interface Step {
  readonly description: string
  /** Resolves to undefined if the step has no outcomes to compare. */
  readonly run: () => Promise<Outcomes | undefined>
}

/** Picks a random step that is valid in the current state. */
function pickStep (random: Random, pair: ClusterPair): Step {
  const { hosts, model } = pair
  const findMember = ({ ids }: Host): Member | undefined => model.members.find(({ id }) => id === ids.simulated)
  const choices: Step[] = []
  const addChoice = (
    weight: number, action: string, candidates: readonly Host[], run: (host: Host) => Promise<unknown>
  ): void => {
    if (candidates.length === 0) return
    const host = random.pick(candidates)
    const step = { description: `${action} ${host.name}`, run: async () => await run(host) as Outcomes | undefined }
    choices.push(...Array.from({ length: weight }, () => step))
  }

  const running = hosts.filter(({ node }) => node.isUp)
  const stopped = hosts.filter(host => !host.node.isUp && (findMember(host) !== undefined || host.node.hasData))
  // Without a running peer, an etcd with no data exits immediately, and a removed member that has not learned of its
  // removal hangs.
  const hasRunningPeer = running.some(({ node }) => node.hasData)
  // On etcd 3.5, two members that start for the first time can deadlock while querying each other.
  const isFirstStartInProgress = running.some(({ node }) => !node.hasData)
  const canStart = (host: Host): boolean => host.node.hasData
    ? hasRunningPeer || findMember(host) !== undefined
    : hasRunningPeer && !isFirstStartInProgress
  const wipeable = hasRunningPeer ? stopped.filter(({ node }) => node.hasData) : []
  addChoice(6, 'start', stopped.filter(canStart), async host => pair.startEtcd(host))
  addChoice(3, 'kill', running, async host => pair.killEtcd(host))
  addChoice(2, 'wipe', wipeable, async host => pair.wipeDisk(host))

  const serving = running.filter(({ node }) => node.servesClients)
  if (serving.length === 0) return random.pick(choices)
  const via = random.pick(serving)
  const add = (isLearner: boolean) => async ({ peerUrl }: Host): Promise<Outcomes> => {
    return pair.send(via, 'Cluster.MemberAdd', () => ({ peerURLs: [peerUrl], isLearner }))
  }
  const promote = async (host: Host): Promise<Outcomes> => {
    return pair.send(via, 'Cluster.MemberPromote', cluster => ({ ID: host.ids[cluster] }))
  }
  const members = hosts.filter(host => findMember(host) !== undefined)
  const nonMembers = hosts.filter(host => findMember(host) === undefined)
  addChoice(5, `${via.name}: add learner`, nonMembers, add(true))
  addChoice(1, `${via.name}: add voter`, nonMembers, add(false))
  addChoice(1, `${via.name}: add existing member`, members, add(random.chance(0.5)))
  addChoice(5, `${via.name}: promote`, hosts.filter(host => findMember(host)?.isLearner === true), promote)
  addChoice(1, `${via.name}: promote`, hosts, promote)
  addChoice(3, `${via.name}: remove`, hosts, async host => {
    const outcomes = await pair.send(via, 'Cluster.MemberRemove', cluster => ({ ID: host.ids[cluster] }))
    // A member that removes itself may exit before it responds.
    return host === via && outcomes.simulated === 'ok' && outcomes.real === UNKNOWN_OUTCOME ? undefined : outcomes
  })
  addChoice(1, 'list members on', [via], async host => {
    return pair.send(host, 'Cluster.MemberList', () => ({ linearizable: true }))
  })
  addChoice(1, 'write entries on', [via], async host => pair.writeEntries(host))
  return random.pick(choices)
}

/** Runs one sequence. Returns the trace and the error on failure, or undefined if the model matches etcd. */
async function runSequence (binary: string, version: string, seed: number): Promise<string | undefined> {
  const random = new Random(seed)
  const voterCount = random.pick([1, 1, 1, 2, 3])
  const trace = [`seed ${seed}, ${voterCount} voters`]
  let pair: ClusterPair | undefined
  try {
    const address = `127.${1 + process.pid % 250}.${Math.floor(seed / 250) % 250}.${1 + seed % 250}`
    pair = await ClusterPair.start({ binary, requiresAllVoters: requiresAllVoters(version), voterCount, address, seed })
    for (let count = 0; count < STEPS_PER_SEQUENCE; count++) {
      const { description, run } = pickStep(random, pair)
      // Without an occasional wait, etcd would reject most membership changes with "unhealthy cluster".
      if (pair.model.voters.length > 1 && random.chance(0.5)) await pair.waitForStabilization()
      trace.push(description)
      const outcomes = await run()
      if (outcomes !== undefined) {
        const { simulated, real } = outcomes
        trace.push(`  ${real}`)
        if (simulated !== real) throw new Error(`the model returned ${simulated}, but etcd returned ${real}`)
        if (real === UNKNOWN_OUTCOME) return undefined
      }
      await pair.waitForConvergence()
    }
    return undefined
  } catch (error) {
    return [...trace, errorMessage(error)].join('\n')
  } finally {
    await pair?.close()
  }
}

t.test('the etcd model matches real etcd', async t => {
  const lookup = await findEtcd()
  if (!lookup.ok) throw new Error(lookup.message)
  const version = formatVersion(lookup.etcd.version)
  const startedAtMs = performance.now()
  let nextSeed = FIRST_SEED
  let passedCount = 0
  const runWorker = async (): Promise<void> => {
    while (nextSeed < FIRST_SEED + SEQUENCE_COUNT) {
      const failure = await runSequence(lookup.etcd.path, version, nextSeed++)
      if (failure === undefined) passedCount++
      else t.fail(failure)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, runWorker))
  t.equal(passedCount, SEQUENCE_COUNT, `all sequences match etcd ${version}`)
  const seconds = Math.round((performance.now() - startedAtMs) / 1_000)
  t.comment(`${passedCount} sequences matched etcd ${version} in ${seconds} s`)
})
