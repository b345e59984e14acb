/** Describes the progress of a rotation of the CAs. */
import { formatMember } from '../../admission/rules/quorum.ts'
import { groupByProgress } from '../../admission/rules/rotation.ts'
import type { RotationView } from '../../admission/rules/rotation.ts'
import type { Member } from '../../lib/etcd.ts'

export const ROTATION_RUNBOOK = '"Rotate the CAs" in docs/runbooks.md'

/** Lists members in a sentence, by name. */
export function formatMembers (members: readonly Member[]): string {
  return members.map(formatMember).sort().join(', ')
}

/** Says how far each member has come, and what is to be done next. */
export function describeRotation (view: RotationView): Record<'message' | 'remediation', string> {
  const ids = [...new Set(view.rotation.map(({ id }) => id))]
  if (ids.length > 1) return describeRivals(view, ids)
  const { absent, started, finished } = groupByProgress(view)
  const groups = [['Not started', absent], ['Started', started], ['Finished', finished]] as const
  const progress = groups.filter(([, members]) => members.length > 0)
    .map(([label, members]) => `${label}: ${formatMembers(members)}.`)
  const nextStep = absent.length > 0
    ? 'On each member that has not started, run `lockkeeper cert rotate-ca start --token-file -`'
    : 'Once the clients have new certificates, run `lockkeeper cert rotate-ca finish` on every member'
  return {
    message: ['The CAs are being rotated, and the old ones still give access.', ...progress].join(' '),
    remediation: `${nextStep}. See ${ROTATION_RUNBOOK}.`
  }
}

function describeRivals (view: RotationView, ids: readonly string[]): ReturnType<typeof describeRotation> {
  const groups = ids.map(id => {
    const { started, finished } = groupByProgress({ ...view, rotation: view.rotation.filter(each => each.id === id) })
    return `${formatMembers([...started, ...finished])} in ${id}`
  })
  return {
    message: `The members take part in different rotations of the CAs: ${groups.join('; ')}.`,
    remediation: 'Keep one. On the members of the others, run `lockkeeper cert rotate-ca abandon`. ' +
      `See ${ROTATION_RUNBOOK}.`
  }
}
