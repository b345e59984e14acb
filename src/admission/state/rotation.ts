/** The members' progress in a rotation of the CAs, under `rotation/<member ID>`. No joiner is admitted meanwhile. */
import { hexId } from '../../lib/etcd.ts'
import type { KeyValue, MemberId } from '../../lib/etcd.ts'
import type { RotationProgress } from '../rules/types.ts'
import { parseRotationProgress } from './codec.ts'

export const ROTATION_PREFIX = 'rotation/'

/** Returns the key of a member's progress. */
export function progressKey (id: MemberId): string {
  return ROTATION_PREFIX + hexId(id)
}

/** Decodes a member's progress. Returns undefined if it is malformed, or stored under another member's key. */
export function decodeProgress ({ key, value }: KeyValue): RotationProgress | undefined {
  const progress = parseRotationProgress(value)
  return progress !== undefined && key === progressKey(progress.memberId) ? progress : undefined
}
