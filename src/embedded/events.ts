/** Reports the changes of the membership to an application's `onEvent`. */
import type { FastifyBaseLogger } from 'fastify'
import type { MembershipChange } from '../admission/ports.ts'
import { hexId } from '../lib/etcd.ts'
import { toCallerId } from './authenticate.ts'

/** src/fastify.ts describes it, as `JoinApiEvent`. */
export interface EmbeddedEvent {
  readonly type: MembershipChange['kind']
  readonly member: { readonly id: string, readonly name: string | undefined, readonly peerUrl: string }
  readonly caller: { readonly id: string } | undefined
  readonly detail: string | undefined
}

/** Returns a function that neither throws nor waits for the listener, because its caller may hold the join lock. */
export function adaptListener (
  onEvent: (event: EmbeddedEvent) => unknown, logger: FastifyBaseLogger
): (change: MembershipChange) => void {
  return change => {
    Promise.resolve(toEvent(change)).then(onEvent).catch((error: unknown) => {
      logger.error({ err: error, type: change.kind, member: hexId(change.member) }, 'onEvent failed')
    })
  }
}

function toEvent ({ kind, member, node, peerUrl, tokenId, message }: MembershipChange): EmbeddedEvent {
  return {
    type: kind,
    member: { id: hexId(member), name: node, peerUrl },
    caller: tokenId === undefined ? undefined : { id: toCallerId(tokenId) },
    detail: message
  }
}
