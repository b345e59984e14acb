/**
 * Keeps the peer URL of the member that a restore replaces. An interface that is late looks like one that is gone, and
 * a cluster that is restored on a temporary address can never start again, so only `--peer-url` changes it.
 */
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import { RefusedError } from '../../lib/errors.ts'
import { findBindError, urlHost } from '../../lib/net.ts'
import { parseExtraFlags } from '../../member/etcd/config.ts'
import { toPeerAddress } from '../../member/etcd/urls.ts'
import type { PeerAddress } from '../../member/etcd/urls.ts'
import { isLocalPeerUrl } from '../../member/join/address-change.ts'
import type { RestoreHost } from './host.ts'

export interface RestoreAddressFacts {
  /** The value of `--peer-url`, which may come from the member's own config file. */
  readonly option: string | undefined
  /** The member whose files are on this host. `isLocal` is true if its peer URL may lead here now. */
  readonly previous: { readonly address: PeerAddress, readonly isLocal: boolean } | undefined
}

export type RestoreAddressDecision =
  | { readonly kind: 'keep', readonly address: PeerAddress }
  | { readonly kind: 'use-option', readonly peerUrl: string }
  /** This host has had no member, so there is no address to keep. */
  | { readonly kind: 'use-default' }
  | { readonly kind: 'refuse', readonly peerUrl: string }

/** Decides where the restored member listens. An option that repeats a missing address is no evidence of NAT. */
export function decideAddress ({ option, previous }: RestoreAddressFacts): RestoreAddressDecision {
  const previousUrl = previous && normalizePeerUrl(previous.address.peerUrl)
  const isNewUrl = option !== undefined && normalizePeerUrl(option) !== previousUrl
  if (isNewUrl) return { kind: 'use-option', peerUrl: option }
  if (previous === undefined) return { kind: 'use-default' }
  const { peerUrl, isBehindNat } = previous.address
  return previous.isLocal ? { kind: 'keep', address: { peerUrl, isBehindNat } } : { kind: 'refuse', peerUrl }
}

/**
 * Returns the address of the restored member, or undefined if neither an option nor an earlier member gives one.
 * @throws RefusedError if this host lacks the address of the earlier member
 */
export async function resolveAddress (
  host: RestoreHost, address: PeerAddress | undefined
): Promise<PeerAddress | undefined> {
  const previous = address && { address, isLocal: await hasAddress(host, address) }
  const decision = decideAddress({ option: host.flags.peerUrl, previous })
  switch (decision.kind) {
    case 'keep': return decision.address
    case 'use-option': return toPeerAddress(decision.peerUrl)
    case 'use-default': return undefined
    case 'refuse':
      throw new RefusedError(`refusing to restore: the member here has the peer URL ${decision.peerUrl}, but this ` +
        `host does not have the address ${urlHost(decision.peerUrl)}`, {
        code: 'AddressMissing',
        hint: 'Run the command again once the address is back. If it has changed permanently, add --peer-url with ' +
          'the new one'
      })
  }
}

/** Reports whether a peer URL may lead here. An interface without carrier is not listed, but can be bound. */
export async function hasAddress ({ etcdFlags }: RestoreHost, address: PeerAddress): Promise<boolean> {
  if (isLocalPeerUrl(address, parseExtraFlags(etcdFlags))) return true
  return await findBindError(urlHost(address.peerUrl), 0) === undefined
}
