/** Chooses the platform of the member that a command applies to. Code below src/cli/ never asks where it runs. */
import { basename, dirname } from 'node:path'
import type { Platform } from '../member/platform.ts'
import type { Remedies } from '../member/remedies.ts'
import { serverMemberDir } from '../member/state/discovery.ts'
import { podPlatform } from '../platforms/kubernetes/platform.ts'
import { processPlatform, START_SERVE } from '../platforms/process/platform.ts'
import { isServiceDir, SYSTEMD_REMEDIES, systemdPlatform } from '../platforms/systemd/platform.ts'
import type { ServiceFailure } from '../platforms/systemd/systemctl.ts'
import { isInstalled } from '../platforms/systemd/units.ts'
import { currentPod } from './current-pod.ts'

/**
 * Returns the platform that runs the member in a directory, for a command that does not run the member itself.
 * @param lastFailure the last failure of etcd.service, if the command has read it
 */
export function choosePlatform (dataDir: string, lastFailure?: ServiceFailure): Platform {
  if (currentPod !== undefined) return podPlatform(dataDir, currentPod)
  if (isServiceDir(dataDir)) return systemdPlatform(dataDir, lastFailure)
  return processPlatform(dataDir, isNodeMemberDir(dataDir) ? 'run' : 'join')
}

/** Returns the remedies for the member in a directory. */
export function remediesFor (dataDir: string): Remedies {
  return choosePlatform(dataDir).remedies
}

/**
 * Returns the platform on which `lockkeeper join` runs.
 * @param isService true if it only prepares the start of etcd, as it does for etcd.service
 */
export function chooseJoinPlatform (dataDir: string, isService: boolean): Platform {
  return isService && isServiceDir(dataDir) ? systemdPlatform(dataDir) : processPlatform(dataDir, 'join')
}

/** Returns the remedy that starts the local server. In an attached cluster, a server has no member or platform. */
export async function chooseServerStart (platform: Platform | undefined): Promise<string> {
  if (platform !== undefined) return platform.remedies.startServer
  const isService = await isInstalled('server').catch(() => false)
  return isService ? SYSTEMD_REMEDIES.startServer : START_SERVE
}

/** `run` keeps its member in `member`. A joiner of that name is in `members/member`. */
function isNodeMemberDir (dataDir: string): boolean {
  const parentDir = dirname(dataDir)
  return dataDir === serverMemberDir(parentDir) && basename(parentDir) !== 'members'
}
