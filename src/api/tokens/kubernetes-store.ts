/** Stores tokens as Kubernetes bootstrap token Secrets, which are shared with `k0s token create`. */
import type { NewEvent } from '../../admission/state/history.ts'
import type { Clock } from '../../lib/clock.ts'
import { coalesceReads } from '../../lib/coalesce.ts'
import { errorMessage } from '../../lib/errors.ts'
import type { Logger } from '../../lib/logger.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import type { Result } from '../../lib/result.ts'
import { CACHE_TRUST_MS } from '../../lib/timeouts.ts'
import { decodeSecret, encodeSecret, secretName } from './bootstrap-secret.ts'
import type { HashedToken } from './bootstrap-secret.ts'
import type { SecretsClient } from './kubernetes-api.ts'
import { isExpired } from './record.ts'
import { MAX_STALENESS_MS, toCreationEvent } from './store.ts'
import type { CreateTokenResult, TokenSpec, TokenStore } from './store.ts'
import { formatToken, generateToken, isTokenId, parseToken, secretMatches } from './token.ts'
import type { TokenParts } from './token.ts'

/** Keeps the cache current for an outage, even if no request has needed it. */
const POLL_INTERVAL_MS = 10_000
/** Rate-limits the reads that cache misses trigger, so that token guessing cannot overload the API server. */
const MIN_READ_INTERVAL_MS = 1_000
/** Limits retries after token ID collisions. */
const MAX_ATTEMPTS = 5

type TokensById = ReadonlyMap<string, HashedToken>

/**
 * Creates a token store backed by Kubernetes. It polls the Secrets until it is closed.
 * @param onEvent receives the events for the history, which is in etcd
 */
export function createKubernetesTokenStore (
  secrets: SecretsClient, clock: Clock, logger: Logger, onEvent?: (event: NewEvent) => void
): TokenStore {
  const closed = new AbortController()
  const read = createReader(secrets, logger)
  let cache: TokensById = new Map()
  let readAtMs = -Infinity
  /** Until then, the cache is used without another attempt to read. */
  let trustedUntilMs = -Infinity
  let lastError: string | undefined

  /** Reloads the cache. Returns an error message on failure. */
  const refresh = coalesceReads(async () => {
    const startedAtMs = clock.now()
    try {
      cache = await read()
      readAtMs = startedAtMs
      trustedUntilMs = startedAtMs + CACHE_TRUST_MS
      if (lastError !== undefined) logger.info({}, 'Kubernetes token store recovered')
      lastError = undefined
    } catch (error) {
      const message = errorMessage(error)
      trustedUntilMs = clock.now() + CACHE_TRUST_MS
      if (lastError === undefined) {
        logger.warn({ detail: message }, 'cannot read tokens from Kubernetes; joiners must retry')
      }
      lastError = message
    }
    return lastError
  }, MIN_READ_INTERVAL_MS, clock, closed.signal)

  void repeatEvery(POLL_INTERVAL_MS, closed.signal, refresh, clock)

  return {
    async authenticate (bearer) {
      const parts = parseToken(bearer)
      if (parts === undefined) return { kind: 'unknown' }
      const isUsable = (): boolean => {
        const role = findValidToken(cache, parts, clock)?.info.role
        if (role === 'controller') return lastError === undefined
        return role !== undefined && clock.now() - readAtMs <= MAX_STALENESS_MS
      }
      const message = !isUsable() || clock.now() >= trustedUntilMs ? await refresh() : undefined
      if (message !== undefined && !isUsable()) return unavailable(message)
      const token = findValidToken(cache, parts, clock)
      return token === undefined ? { kind: 'unknown' } : { kind: 'known', token: token.info }
    },
    async confirm (id) {
      const message = lastError !== undefined || clock.now() >= trustedUntilMs ? await refresh() : undefined
      if (message !== undefined) return unavailable(message)
      const token = cache.get(id)
      return { kind: token === undefined || isExpired(token.info, Date.parse(clock.date())) ? 'invalid' : 'valid' }
    },
    list: async () => catchAsResult(async () => {
      const tokens = await read()
      return { ok: true, tokens: [...tokens.values()].map(({ info }) => info) }
    }),
    ...createChanges(secrets, clock, onEvent),
    // k0s's own join API accepts these tokens too, so a record would be incomplete.
    recordDelivery: async () => ({ kind: 'valid' }),
    // Kubernetes tokens have no use limit.
    recordUses: async () => undefined,
    close: () => { closed.abort() }
  }
}

function createChanges (
  secrets: SecretsClient, clock: Clock, onEvent?: (event: NewEvent) => void
): Pick<TokenStore, 'create' | 'revoke'> {
  return {
    create: async (spec, actor = describeInvoker()) => catchAsResult(async () => {
      const created = await create(secrets, spec, clock)
      if (created.ok) onEvent?.(toCreationEvent(created.info.id, spec, actor))
      return created
    }),
    revoke: async (id, actor = describeInvoker()) => catchAsResult(async () => {
      const existed = isTokenId(id) && await secrets.remove(secretName(id))
      if (existed) onEvent?.({ actor, action: 'token-revoke', subject: id })
      return { ok: true, existed }
    })
  }
}

function unavailable (message: string): { readonly kind: 'unavailable', readonly message: string } {
  return { kind: 'unavailable', message: `the token store (Kubernetes) is unavailable: ${message}` }
}

/** Returns a function that reads all tokens and warns once about each invalid Secret. */
function createReader (secrets: SecretsClient, logger: Logger): () => Promise<TokensById> {
  const warned = new Set<string>()
  return async () => {
    const tokens = new Map<string, HashedToken>()
    for (const secret of await secrets.list()) {
      const decoded = decodeSecret(secret)
      if (decoded.ok) {
        tokens.set(decoded.info.id, decoded)
      } else if (!warned.has(`${secret.name} ${decoded.message}`)) {
        warned.add(`${secret.name} ${decoded.message}`)
        logger.warn({ secret: secret.name, detail: decoded.message }, 'ignoring invalid token Secret in kube-system')
      }
    }
    return tokens
  }
}

async function create (secrets: SecretsClient, spec: TokenSpec, clock: Clock): Promise<CreateTokenResult> {
  const { role, ttlMs, node, uses, caKeys } = spec
  if (node !== undefined || uses !== undefined) return unsupported('do not support --node or --uses. Omit those flags')
  if (caKeys === false && role !== 'viewer') {
    return unsupported(`always grant the CA keys if their role is ${role}. Omit --no-ca-keys`)
  }
  const kind = role === 'controller' ? 'Controller bootstrap' : `Lockkeeper ${role}`
  const description = spec.description ?? `${kind} token generated by Lockkeeper`
  const expiresAtMs = ttlMs === undefined ? undefined : Date.parse(clock.date()) + ttlMs
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const parts = generateToken()
    const secret = encodeSecret(parts, role, expiresAtMs, description)
    const decoded = decodeSecret({ ...secret, createdAt: clock.date() })
    if (decoded.ok && await secrets.create(secret)) {
      return { ok: true, token: formatToken(parts), info: decoded.info }
    }
  }
  return { ok: false, message: 'cannot generate a unique token ID' }
}

function unsupported (predicate: string): CreateTokenResult {
  return { ok: false, isUnsupported: true, message: `tokens stored in Kubernetes ${predicate}` }
}

async function catchAsResult<T extends Result> (operation: () => Promise<T>): Promise<T | Result<never>> {
  try {
    return await operation()
  } catch (error) {
    return { ok: false, message: errorMessage(error), cause: error }
  }
}

/** Returns the cached token if the secret matches and the token has not expired. */
function findValidToken (cache: TokensById, { id, secret }: TokenParts, clock: Clock): HashedToken | undefined {
  const token = cache.get(id)
  if (token === undefined || !secretMatches(secret, token.hash)) return undefined
  return isExpired(token.info, Date.parse(clock.date())) ? undefined : token
}
