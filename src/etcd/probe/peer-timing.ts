/**
 * Tells a slow member from one that is down. The kernel accepts or refuses a TCP connection however busy etcd is, so a
 * connection shows whether the process exists.
 */
import type { Probe } from '../../admission/rules/types.ts'
import { systemClock } from '../../lib/clock.ts'
import { dial } from '../../lib/dial.ts'

/** The connection is attempted in the last part of the request's timeout, so that it does not prolong the probe. */
const DIAL_SHARE = 0.25

export interface PeerPortTiming extends Pick<Probe, 'peerFailure' | 'lookupFailure' | 'responseMs'> {
  /** Set if there was no response, and a connection was refused or could not be made. */
  readonly hasDialFailed?: boolean
}

/**
 * Times a request to a peer port, and finds the cause if there is no response. Never rejects.
 * @param hasResponded the outcome of the request, which has just been sent
 */
export async function timePeerPort (
  peerUrl: string, hasResponded: Promise<boolean>, timeoutMs: number
): Promise<PeerPortTiming> {
  if (!URL.canParse(peerUrl)) return {}
  const sentAtMs = systemClock.now()
  const dialPeer = async (): ReturnType<typeof dial> => dial(peerUrl, Math.ceil(timeoutMs * DIAL_SHARE))
  let overdueDial: ReturnType<typeof dial> | undefined
  const cancelDial = systemClock.after(timeoutMs * (1 - DIAL_SHARE), () => { overdueDial = dialPeer() })
  const isResponsive = await hasResponded
  cancelDial()
  if (isResponsive) return { responseMs: systemClock.now() - sentAtMs }

  const { port, lookupFailure } = await (overdueDial ?? dialPeer())
  if (port === 'closed') return { peerFailure: 'refused', hasDialFailed: true }
  if (port === 'unknown') return { hasDialFailed: true, lookupFailure }
  // A proxy accepts connections too, but closes them at once if etcd is down.
  return overdueDial === undefined ? {} : { peerFailure: 'stalled' }
}
