/** Keeps an attached server, and the commands on its host, from using another cluster. See binding-rules.ts. */
import { randomUUID } from 'node:crypto'
import type { MembershipApi } from '../admission/ports.ts'
import { RESPONSE_TTL_MS } from '../etcd/client/disagreement.ts'
import { confirmMembers } from '../etcd/client/endpoint-tracker.ts'
import type { EtcdConnection } from '../etcd/connect.ts'
import { UsageError } from '../lib/errors.ts'
import { fail, ok } from '../lib/etcd.ts'
import type { EtcdResult, KeyValue, Member, Store } from '../lib/etcd.ts'
import type { Logger } from '../lib/logger.ts'
import { READ_TIMEOUT_MS, WRITE_TIMEOUT_MS } from '../lib/timeouts.ts'
import { isSameCa } from '../pki/authority.ts'
import { bindingPath, CLUSTER_UID, readBinding } from './binding-file.ts'
import type { Binding } from './binding-file.ts'
import { decideBinding } from './binding-rules.ts'
import type { BindingDecision } from './binding-rules.ts'
import { createStateSaver } from './state-saver.ts'

const UID_KEY = 'cluster-uid'
const READ_UID = { op: 'get', key: UID_KEY } as const
const READ_OPTIONS = { timeoutMs: READ_TIMEOUT_MS }

/** The server's options that belong to one cluster. */
type BoundOptions = Pick<Binding, 'endpoints' | 'cas'>

/** What a linearizable read shows of a cluster. */
interface Sighting {
  readonly members: readonly Member[]
  readonly uidPair: KeyValue | undefined
}

/**
 * Binds a server to the first cluster that it sees.
 * @returns a connection whose reads of the cluster, and whose store, fail while a refused cluster responds
 * @throws UsageError if the server was pointed to another cluster, but has kept the former one's CAs
 */
export async function bindConnection (
  etcd: EtcdConnection, dataDir: string | undefined, options: BoundOptions, logger: Logger
): Promise<EtcdConnection> {
  let binding = dataDir === undefined ? undefined : await readBinding(dataDir)
  if (binding !== undefined && hasMovedWithCa(binding, options)) {
    const decision = await inspectCluster(etcd, binding, options)
    if (decision?.kind === 'refuse') throw new UsageError(`cannot start the server: ${decision.message}`)
  }
  const save = createStateSaver(dataDir && bindingPath(dataDir), logger, 'binding-not-saved', binding)
  return guardConnection(etcd, async sighting => {
    const decision = binding === undefined ? undefined : await decide(etcd, binding, options, sighting)
    if (decision?.kind === 'refuse') return decision.message
    const newUid = binding !== undefined && decision?.kind === 'keep' ? binding.uid : randomUUID()
    const uid = parseUid(sighting.uidPair) ?? await storeUid(etcd.store, newUid, sighting.uidPair)
    if (uid === undefined) return undefined
    binding = { uid, voterIds: sighting.members.filter(({ isLearner }) => !isLearner).map(({ id }) => id), ...options }
    save(binding)
    return undefined
  })
}

/**
 * Checks the cluster for a command that takes its endpoints from the server in `dataDir`. Changes nothing.
 * @returns why the server refuses that cluster, if it does
 */
export async function findBindingBlocker (etcd: EtcdConnection, dataDir: string): Promise<string | undefined> {
  const endpoints = etcd.client.endpoints.map(({ url }) => url)
  const binding = endpoints.length > 1 ? await readBinding(dataDir) : undefined
  const decision = binding && await inspectCluster(etcd, binding, { endpoints, cas: [] })
  return decision?.kind === 'refuse' ? decision.message : undefined
}

/** Returns undefined if etcd is unavailable. */
async function inspectCluster (
  etcd: EtcdConnection, binding: Binding, options: BoundOptions
): Promise<BindingDecision | undefined> {
  const read = await etcd.membership.read({ compare: [], success: [READ_UID] }, READ_OPTIONS)
  if (!read.ok) return undefined
  return decide(etcd, binding, options, { members: read.value.list.members, uidPair: read.value.reply.reads[0]?.[0] })
}

async function decide (
  { client }: EtcdConnection, binding: Binding, options: BoundOptions, { members, uidPair }: Sighting
): Promise<BindingDecision> {
  const uid = parseUid(uidPair)
  // Nearly every read ends here, and needs no further call.
  if (uid === binding.uid) return { kind: 'keep' }
  const responder = client.preferred()
  const others = client.endpoints.filter(endpoint => endpoint !== responder && binding.endpoints.includes(endpoint.url))
  const [status, ...isConfirmed] = await Promise.all([
    responder.unary('Maintenance.Status', {}, READ_OPTIONS),
    ...others.map(async endpoint => confirmMembers(endpoint, members.map(({ id }) => id)))
  ])
  const formerVoters = members.filter(({ id }) => binding.voterIds.includes(id))
  return decideBinding({
    uid: uid === undefined ? 'missing' : 'other',
    hasFormerMajority: formerVoters.length > binding.voterIds.length / 2,
    // Each revision takes a Raft entry, but `etcdutl snapshot restore` keeps the revision and begins a new log.
    // So this misses a snapshot with only a handful of writes, fewer than the entries of the new log.
    isRestored: status.ok && BigInt(status.value.header.revision) > BigInt(status.value.raftIndex),
    hasMovedWithCa: hasMovedWithCa(binding, options),
    unconfirmedEndpoints: others.filter((_, index) => isConfirmed[index] !== true).map(({ url }) => url)
  })
}

function hasMovedWithCa (binding: Binding, { endpoints, cas }: BoundOptions): boolean {
  return endpoints.some(url => !binding.endpoints.includes(url)) &&
    cas.some(ca => binding.cas.some(formerCa => isSameCa(ca, formerCa)))
}

function parseUid (pair: KeyValue | undefined): string | undefined {
  return pair !== undefined && CLUSTER_UID.test(pair.value) ? pair.value : undefined
}

/** Replaces a missing or malformed UID. Returns the UID that etcd then has, or undefined if the write failed. */
async function storeUid (store: Store, uid: string, previous: KeyValue | undefined): Promise<string | undefined> {
  const written = await store.txn({
    compare: [{ key: UID_KEY, modRevision: previous?.modRevision ?? 0n }],
    success: [{ op: 'put', key: UID_KEY, value: uid }],
    failure: [READ_UID]
  }, { timeoutMs: WRITE_TIMEOUT_MS })
  if (!written.ok) return undefined
  return written.value.succeeded ? uid : parseUid(written.value.reads[0]?.[0])
}

/** Passes every read of the cluster to `findBlocker`, whose result also applies to the calls of the store. */
function guardConnection (
  etcd: EtcdConnection, findBlocker: (sighting: Sighting) => Promise<string | undefined>
): EtcdConnection {
  const { membership, store } = etcd
  let blocker: { readonly message: string, readonly atMs: number } | undefined
  let firstRead: Promise<unknown> | undefined

  const read: MembershipApi['read'] = async (txn, options) => {
    const result = await membership.read({ ...txn, success: [...txn.success, READ_UID] }, options)
    if (!result.ok) return result
    const { list, reply } = result.value
    const message = await findBlocker({ members: list.members, uidPair: reply.reads.at(-1)?.[0] })
    blocker = message === undefined ? undefined : { message, atMs: performance.now() }
    if (message !== undefined) return fail('endpoints-disagree', message)
    return ok({ list, reply: { ...reply, reads: reply.reads.slice(0, -1) } })
  }
  function guard<Args extends unknown[], T> (
    call: (...args: Args) => Promise<EtcdResult<T>>
  ): (...args: Args) => Promise<EtcdResult<T>> {
    return async (...args) => {
      await firstRead
      // A blocker lapses, so that the server's own cluster is usable when it returns without quorum.
      if (blocker === undefined || performance.now() - blocker.atMs > RESPONSE_TTL_MS) return call(...args)
      return fail('endpoints-disagree', blocker.message)
    }
  }
  return {
    ...etcd,
    membership: {
      ...membership,
      async read (txn, options) {
        const result = read(txn, options)
        firstRead ??= result
        return result
      }
    },
    store: { ...store, txn: guard(store.txn), readLocal: guard(store.readLocal), leaseGrant: guard(store.leaseGrant) }
  }
}
