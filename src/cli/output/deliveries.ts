import type { KeyDeliveries } from '../../api/tokens/store.ts'

/** Says how often a token has given out the CA keys, such as "2 times, last to m2 (10.0.0.2) at TIME". */
export function formatDeliveries (deliveries: KeyDeliveries | undefined): string {
  if (deliveries === undefined) return 'unknown'
  const { count, last } = deliveries
  if (count === 0) return 'none recorded'
  const times = count === 1 ? 'once' : `${count} times`
  if (last === undefined) return times
  const recipient = last.node === undefined ? last.address : `${last.node} (${last.address})`
  return `${times}, ${count === 1 ? '' : 'last '}to ${recipient} at ${last.at}`
}
