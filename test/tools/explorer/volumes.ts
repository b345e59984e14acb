/** Models volumes that do not hold a pod's own member: copies, volumes bound to the wrong pod, and another chart's. */
import type { Pod } from '../../../src/platforms/kubernetes/pod.ts'
import { chooseSigning } from './authorities.ts'
import { createMember, signNotice, toUrl } from './world.ts'
import type { Data, Misplaced, Node } from './world.ts'

/** Instead of giving a new pod or volume a new ID, the model replaces the ID of the old one wherever it is stored. */
export const CURRENT_UID = 'current'
/** The cluster elsewhere from which the copies come. It keeps serving, and is not part of the world. */
export const ORIGINAL_ID = 'P'
/** The cluster that it has replaced. */
export const ORIGINAL_PREDECESSOR_ID = 'O'
const ORIGINAL_VOTER = 'original-0'

const NAMESPACE = 'staging'
const ORIGINAL_NAMESPACE = 'production'
export const PEER_DOMAIN = toPeerDomain(NAMESPACE)

function toPeerDomain (namespace: string): string {
  return `peers.${namespace}.svc.cluster.local`
}

function toPeerUrl (name: string, namespace = NAMESPACE): string {
  return `https://${name}.${toPeerDomain(namespace)}`
}

export function toPod ({ name }: Node): Pod {
  const release = { namespace: NAMESPACE, statefulSet: 'pod', selector: '', peerDomain: PEER_DOMAIN }
  return { ...release, name, uid: CURRENT_UID, mayBootstrap: true, passwordFile: undefined, servesPlainHttp: false }
}

/** Returns a copy of the member that a pod of the same name runs in the other namespace. */
export function copyOriginal (name: string, voterCount: number): Misplaced {
  const voters = Array.from({ length: voterCount }, (_, ordinal) => `original-${ordinal}`)
  const member = createMember({ clusterId: ORIGINAL_ID, voters, published: [], trust: 'old' })
  return { peerUrl: toPeerUrl(name, ORIGINAL_NAMESPACE), member }
}

/** A backup of the original. It has the same CA as the clusters in the model. */
export const ORIGINAL_BACKUP: Readonly<Data> = {
  clusterId: ORIGINAL_ID,
  voters: [ORIGINAL_VOTER],
  trust: 'old',
  published: [signNotice({
    ...chooseSigning('old', 'old'),
    clusterId: ORIGINAL_PREDECESSOR_ID,
    supersededBy: ORIGINAL_ID,
    peerUrl: toUrl(ORIGINAL_VOTER),
    issuedAt: new Date(1).toISOString(),
    recipients: [ORIGINAL_VOTER]
  })]
}

/** Returns the peer URL that a voter has in its release. */
export function toVoterUrl (name: string): string {
  return toPeerUrl(name, name.startsWith('original-') ? ORIGINAL_NAMESPACE : NAMESPACE)
}

/** Returns the member on a pod's volume, whichever pod it belongs to. */
export function readContents ({ name, member, misplaced }: Node): Misplaced | undefined {
  return member === undefined ? misplaced : { peerUrl: toPeerUrl(name), member }
}

/** Puts a member on a pod's volume. */
export function mount (node: Node, contents: Misplaced | undefined): void {
  const isOwn = contents?.peerUrl === toPeerUrl(node.name)
  node.member = isOwn ? { ...contents.member } : undefined
  node.misplaced = isOwn ? undefined : contents
}
