/** How far a rotation of the CAs has come. */
import type { Member } from '../../lib/etcd.ts'
import type { RotationProgress } from './types.ts'

/** The members, and the progress of those that take part. */
export interface RotationView {
  readonly members: readonly Member[]
  readonly rotation: readonly RotationProgress[]
}

/** Groups the members by the next step that each needs. */
export function groupByProgress (
  { members, rotation }: RotationView
): Record<'absent' | 'started' | 'finished', Member[]> {
  const findPhase = ({ id }: Member): string | undefined => rotation.find(({ memberId }) => memberId === id)?.phase
  return {
    absent: members.filter(member => findPhase(member) === undefined),
    started: members.filter(member => ['started', 'finishing'].includes(findPhase(member) ?? '')),
    finished: members.filter(member => findPhase(member) === 'finished')
  }
}
