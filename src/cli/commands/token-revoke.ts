import type { Command } from 'commander'
import { cancelJoins } from '../../admission/removal.ts'
import { parseTokenId } from '../../api/tokens/token.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { withCluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { formatDeliveries } from '../output/deliveries.ts'
import type { TargetedFlags } from '../target.ts'
import { withTokens } from '../token-store.ts'
import type { TokenAccess } from '../token-store.ts'

/** The number of tokens that are deleted concurrently. */
const BATCH_SIZE = 32
/** Until it is deleted, an admin token can create others, so --all lists the tokens again. */
const MAX_ROUNDS = 5

const LIST_HINT = 'See `lockkeeper token list`'
const KEYS_STAY_VALID = 'A host that got the CA keys keeps its access. If you cannot account for a delivery, ' +
  'follow "Removed members" in docs/security.md.'

interface RevokeFlags extends TargetedFlags {
  readonly all?: true
}

/** What has been revoked so far. It is complete even if a later deletion fails. */
export interface Revocation {
  readonly ids: string[]
  hasSentKeys: boolean
}

type Store = Pick<TokenAccess, 'tokens' | 'toError'>
type Print = (line: string) => void

/** Creates the `token revoke` subcommand. */
export function revokeCommand (): Command {
  return new ActionCommand('revoke', { dropPrivileges: 'for-target' })
    .argument('[id...]', 'token IDs from `lockkeeper token list`, without the secret')
    .summary('revoke tokens, and evict any unstarted members they admitted')
    .option('--all', 'revoke every token that `lockkeeper token list` shows, including those for monitoring')
    .action(revoke)
}

async function revoke (args: readonly string[], flags: RevokeFlags): Promise<void> {
  const isAll = flags.all === true
  const hasIds = args.length > 0
  if (isAll === hasIds) throw new UsageError('specify either token IDs or --all')
  const ids = parseIds(args)
  const print: Print = line => { process.stdout.write(`${sanitize(line)}\n`) }
  const done: Revocation = { ids: [], hasSentKeys: false }
  try {
    await withTokens(flags, async store => isAll ? revokeAll(store, done, print) : revokeEach(store, ids, done, print))
  } finally {
    if (done.hasSentKeys) print(KEYS_STAY_VALID)
    // This comes last, because it waits for every member that does not respond.
    if (done.ids.length > 0) await cancelUnstartedJoins(flags, done.ids)
  }
}

/** Never echoes an argument, which may include a secret. */
function parseIds (args: readonly string[]): string[] {
  const ids = args.map(parseTokenId).filter(id => id !== undefined)
  if (ids.length === args.length) return [...new Set(ids)]
  throw new UsageError('invalid token ID: expected 6 characters', { hint: LIST_HINT })
}

/** Revokes tokens until none is listed. */
export async function revokeAll (store: Store, done: Revocation, print: Print): Promise<void> {
  for (let round = 0; ; round++) {
    const listed = await store.tokens.list()
    if (!listed.ok) throw store.toError('list tokens', listed)
    if (listed.tokens.length === 0) break
    if (round === MAX_ROUNDS) {
      throw new LockkeeperError('cannot revoke all tokens: new ones keep appearing', { hint: LIST_HINT })
    }
    await revokeEach(store, listed.tokens.map(({ id }) => id), done, print)
  }
  if (done.ids.length === 0) print('No tokens found.')
}

/** Revokes the tokens. Stops after the first batch in which a deletion fails. */
export async function revokeEach (store: Store, ids: readonly string[], done: Revocation, print: Print): Promise<void> {
  for (let start = 0; start < ids.length; start += BATCH_SIZE) {
    const batch = ids.slice(start, start + BATCH_SIZE)
    const results = await Promise.all(batch.map(async id => ({ id, result: await store.tokens.revoke(id) })))
    let error: Error | undefined
    for (const { id, result } of results) {
      if (!result.ok) {
        error ??= store.toError(`revoke token ${id}`, result)
        continue
      }
      const { existed, caKeyDeliveries } = result
      const sent = caKeyDeliveries && `; it gave out the CA keys ${formatDeliveries(caKeyDeliveries)}`
      print(`token ${id} ${existed ? 'revoked' : 'not found'}${sent ?? ''}`)
      done.ids.push(id)
      done.hasSentKeys ||= sent !== undefined
    }
    if (error !== undefined) throw error
  }
}

/** Best effort: tokens stored in Kubernetes can be revoked from a host that has no access to etcd. */
async function cancelUnstartedJoins ({ target }: RevokeFlags, ids: readonly string[]): Promise<void> {
  const isCanceled = await withCluster(target, async cluster => {
    return cancelJoins({ ...cluster, replicaId: 'command line' }, ids)
  }).catch(() => false)
  if (isCanceled) return
  process.stderr.write('unstarted members admitted with a revoked token will be evicted after --start-timeout\n')
}
