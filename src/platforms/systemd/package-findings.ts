/** Reports what a package manager could do to the member of etcd.service. */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { Platform } from '../../member/platform.ts'
import { describeRelocation, PURGE_RISK } from './package-rules.ts'
import type { PurgeExposure } from './package-rules.ts'
import { findPurgeExposure, isPackaged } from './packages.ts'

/** Checks the data directory and the etcd of a member that the installer has set up. */
export async function checkPackages (platform: Platform): Promise<Finding[]> {
  if (platform.services === undefined) return []
  const exposure = await findPurgeExposure()
  // A damaged config file must not hide the other findings.
  const etcdPath = await platform.services.readEtcdPath().catch(() => undefined)
  const findings = exposure === undefined ? [] : [diagnosePurge(exposure)]
  if (etcdPath !== undefined && await isPackaged(etcdPath)) findings.push(diagnosePackagedEtcd(etcdPath))
  return findings
}

/** Reports data that a purge of Debian's package would delete. */
function diagnosePurge (exposure: PurgeExposure): Finding {
  return createFinding(
    'PackageOwnsDataDir',
    `${PURGE_RISK}: the member's data, keys and backups.`,
    'On one host at a time, while all voters are healthy: run `systemctl stop etcd "lockkeeper*.service"`, ' +
    `${describeRelocation(exposure)}, and run \`lockkeeper install member\`.`
  )
}

/** Reports that the member runs a package's etcd, and not a copy of it. */
function diagnosePackagedEtcd (path: string): Finding {
  return createFinding(
    'PackageOwnsEtcd',
    `The member runs ${path}, which belongs to a package. An update would upgrade etcd unchecked at its next start.`,
    'Run `lockkeeper install member`, which copies it and restarts the member. If the package already has a newer ' +
    'minor version than the cluster, add --etcd-version with that version.'
  )
}
