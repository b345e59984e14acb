/** Decides how to keep a member out of the reach of a distribution's etcd package. packages.ts gathers the facts. */
import { SERVICES } from './units.ts'

const DEFAULT_DIR = SERVICES.member.dataDir

/** Where a member goes if a purge would delete the default directory, which then only links to this one. */
export const PURGE_SAFE_DIR = '/var/lib/lockkeeper-member'

export const PURGE_RISK = `\`apt-get purge etcd-server\` would delete everything in ${DEFAULT_DIR}`

export interface PurgeExposure {
  /** The mount points at or below the default directory. A purge empties them too. */
  readonly mountPoints: readonly string[]
}

export interface PlacementFacts {
  /** Undefined if no purge would reach the data in the default directory. */
  readonly exposure: PurgeExposure | undefined
  /** What the default directory holds. A package's throwaway cluster counts as nothing. */
  readonly content: 'nothing' | 'own-member' | 'other-files'
  /** Whether {@link PURGE_SAFE_DIR} has a member. A purge may have deleted the link to it. */
  readonly hasMemberInSafeDir: boolean
}

export type Placement =
  | { readonly kind: 'use', readonly dataDir: string }
  | { readonly kind: 'refuse', readonly problem: string }

/** Chooses the data directory of a member for which the operator has named none. */
export function decidePlacement ({ exposure, content, hasMemberInSafeDir }: PlacementFacts): Placement {
  if (content === 'nothing' && hasMemberInSafeDir) return { kind: 'use', dataDir: PURGE_SAFE_DIR }
  if (exposure === undefined || content === 'own-member') return { kind: 'use', dataDir: DEFAULT_DIR }
  if (content === 'nothing' && exposure.mountPoints.length === 0) return { kind: 'use', dataDir: PURGE_SAFE_DIR }
  const problem = `${PURGE_RISK}. While no etcd is using it, ${describeRelocation(exposure)}, and rerun this command`
  return { kind: 'refuse', problem }
}

/** Returns the steps that move the default directory out of a purge's reach, as an imperative clause. */
export function describeRelocation ({ mountPoints }: PurgeExposure): string {
  const link = `ln -s ${PURGE_SAFE_DIR} ${DEFAULT_DIR}`
  const move = `run \`mv -T ${DEFAULT_DIR} ${PURGE_SAFE_DIR} && ${link}\``
  const [mountPoint] = mountPoints
  if (mountPoint === undefined) return move
  const newMountPoint = mountPoint.replace(DEFAULT_DIR, PURGE_SAFE_DIR)
  return `unmount ${mountPoint}, ${move}, mount that disk at ${newMountPoint} (also in /etc/fstab)`
}
