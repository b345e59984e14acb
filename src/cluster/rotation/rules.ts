/**
 * Decides the steps of a rotation of the CAs. These are pure functions.
 *
 * The old CAs cross-sign the new ones. etcd reloads its certificates but not its CA, so a certificate that is valid
 * under either root saves each member a second restart. "Rotating the CAs" in docs/protocol.md has an example.
 */
import { X509Certificate } from 'node:crypto'
import { groupByProgress } from '../../admission/rules/rotation.ts'
import type { RotationView } from '../../admission/rules/rotation.ts'
import type { Alarm } from '../../admission/rules/types.ts'
import { formatMembers } from '../../api/status/rotation.ts'
import type { Member } from '../../lib/etcd.ts'
import type { Message } from '../../lib/message.ts'
import { buildChain, chainsTo, formatName, maxPathLength, subjectKeyId, validateCa } from '../../pki/authority.ts'
import { isSamePublicKey } from '../../pki/key-types.ts'
import { parseBundle } from '../../pki/pem.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'

/** A CA and its replacement, as PEM bundles. */
interface CaReplacement {
  readonly old: string
  readonly next: string
}

/** Checks that each old CA can cross-sign its replacement, and that no new CA lets an old one in. */
export function findReplacementBlocker (replacements: readonly CaReplacement[]): Message | undefined {
  for (const { old, next } of replacements) {
    const oldCa = new X509Certificate(old)
    const nextCa = new X509Certificate(next)
    const name = `"${formatName(oldCa.subject)}"`
    const invalid = validateCa(old, [])
    if (invalid !== undefined) return { summary: invalid }
    const limiting = buildChain(old).find((link, casBelow) => maxPathLength(link) <= casBelow)
    if (limiting !== undefined) {
      return {
        summary: `the path length of "${formatName(limiting.subject)}" forbids cross-signing a new CA`,
        hint: 'Use `lockkeeper restore --new-ca`, which takes an outage'
      }
    }
    const trusted = replacements.map(replacement => replacement.next).join('')
    const hasOldKey = parseBundle(trusted).some(({ publicKey }) => isSamePublicKey(publicKey, oldCa.publicKey))
    if (hasOldKey) return { summary: `--pki-dir has the key of the present CA ${name}`, hint: 'Use new keys' }
    if (chainsTo(old, trusted)) {
      return {
        summary: `--pki-dir has an issuer of the present CA ${name}, whose certificates would stay valid`,
        hint: 'Leave only the new CA\'s own certificate in its file'
      }
    }
    // OpenSSL could not tell which of the two has issued a certificate.
    const lacksKeyId = [oldCa, nextCa].some(ca => subjectKeyId(ca) === undefined)
    if (oldCa.subject === nextCa.subject && lacksKeyId) {
      return { summary: `both CAs are named ${name}, and one has no key identifier`, hint: 'Use another subject' }
    }
  }
  return undefined
}

export interface StartingMember extends Member {
  /** True if it is a voter that is up and keeps up with the log. */
  readonly isReadyVoter: boolean
  /** What its report says about a rotation. Empty if the report has no such field, and undefined without a report. */
  readonly readiness: string | undefined
}

export interface StartFacts {
  readonly members: readonly StartingMember[]
  /** The clusters with which a split brain is recorded. */
  readonly rivalIds: readonly string[]
  readonly alarms: readonly Alarm[]
}

export type StartDecision =
  | { readonly kind: 'proceed' }
  /** Proceed only if the operator agrees. */
  | { readonly kind: 'ask', readonly question: string }
  /** Decide again soon, and refuse if this lasts. */
  | { readonly kind: 'wait', readonly blocker: Message }
  | { readonly kind: 'refuse', readonly blocker: Message }

/** Decides whether a rotation may begin. From then on no host can join, and every member has to restart once. */
export function decideStart ({ members, rivalIds: [rivalId], alarms: [alarm] }: StartFacts): StartDecision {
  const refuse = (summary: string, hint: string): StartDecision => ({ kind: 'refuse', blocker: { summary, hint } })
  // Under the new CAs, this cluster could neither verify the other one nor stop it.
  if (rivalId !== undefined) return refuse(`cluster ${rivalId} was found serving too`, 'Run `lockkeeper doctor`')
  // No member could record its progress.
  if (alarm !== undefined) return refuse(`etcd has an active ${alarm} alarm`, 'Run `lockkeeper doctor`')
  const down = members.filter(({ isReadyVoter }) => !isReadyVoter)
  if (down.length > 0) {
    return refuse(`these members are down, behind, in maintenance or still joining: ${formatMembers(down)}`,
      'Start them or let them join, or replace them. `lockkeeper status` has the details')
  }
  const unmanaged = members.filter(({ readiness }) => readiness === 'unmanaged')
  if (unmanaged.length > 0) {
    return refuse(`these members use TLS files that Lockkeeper does not manage: ${formatMembers(unmanaged)}`,
      'Restart them without those files')
  }
  const outdated = members.filter(({ readiness }) => readiness !== undefined && readiness !== 'ready')
  if (outdated.length > 0) {
    return refuse(`these members run an older version of Lockkeeper: ${formatMembers(outdated)}`,
      'Upgrade them, and run `lockkeeper member sync` there')
  }
  const silent = members.filter(({ readiness }) => readiness === undefined)
  if (silent.length > 0) {
    const summary = `these members have not reported that they can take part: ${formatMembers(silent)}`
    const hint = 'Upgrade any that an older lockkeeper/client runs. On the others, run `lockkeeper member sync`'
    return { kind: 'wait', blocker: { summary, hint } }
  }
  if (members.length !== 2) return { kind: 'proceed' }
  const question = 'With two voters, each `finish` loses quorum for seconds. A third can join only before the ' +
    'rotation starts. Start it anyway?'
  return { kind: 'ask', question }
}

/** Checks that no member would be cut off if this one trusted only the new CA. */
export function findFinishBlocker (view: RotationView): Message | undefined {
  const { absent } = groupByProgress(view)
  if (absent.length === 0) return undefined
  return {
    summary: `these members have not taken part: ${formatMembers(absent)}`,
    hint: 'On each of them, run `lockkeeper cert rotate-ca start --token-file -`'
  }
}

/** Checks that every member still trusts the old CA. The progress need not be authentic to count. */
export function findAbandonBlocker (
  own: Rotation['phase'] | undefined, { members, rotation }: RotationView
): Message | undefined {
  const hint = 'On every member, run `lockkeeper cert rotate-ca finish`'
  if (own === undefined) return undefined
  if (own !== 'started') return { summary: 'this member no longer trusts the old CAs', hint }
  const aheadIds = rotation.filter(({ phase }) => phase !== 'started').map(({ memberId }) => memberId)
  const ahead = members.filter(({ id }) => aheadIds.includes(id))
  return ahead.length === 0 ? undefined : { summary: `these members are finishing it: ${formatMembers(ahead)}`, hint }
}
