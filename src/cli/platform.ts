/** Chooses the platform of the member that a command applies to. Code below src/cli/ never asks where it runs. */
import { basename, dirname } from 'node:path'
import type { Restarter } from '../cluster/plan/restarter.ts'
import type { Platform } from '../member/platform.ts'
import type { Remedies } from '../member/remedies.ts'
import type { MemberDir } from '../member/state/directory.ts'
import { serverMemberDir } from '../member/state/discovery.ts'
import { isRunByProgram } from '../member/state/program-marker.ts'
import { libraryCommandPlatform } from '../platforms/library/command-platform.ts'
import { processPlatform, START_SERVE } from '../platforms/process/platform.ts'
import { isServiceDir, SYSTEMD_REMEDIES, systemdPlatform } from '../platforms/systemd/platform.ts'
import type { ServiceFacts } from '../platforms/systemd/platform.ts'
import { isInstalled } from '../platforms/systemd/units.ts'
import { environment } from './environment.ts'

/**
 * Returns the platform that runs the member in a directory, for a command that does not run the member itself.
 * @param services what systemd has said, if the command has asked it
 */
export function choosePlatform (memberDir: MemberDir, services?: ServiceFacts): Platform {
  if (environment.openPlatform !== undefined) return environment.openPlatform(memberDir)
  if (isServiceDir(memberDir)) return systemdPlatform(memberDir, services)
  if (isRunByProgram(memberDir)) return libraryCommandPlatform(memberDir)
  return processPlatform(memberDir, isNodeMemberDir(memberDir) ? 'run' : 'join')
}

/** Returns what restarts a member on a host. Few commands need that, so it is loaded on demand. */
export async function chooseRestarter (platform: Platform, node: string): Promise<Restarter> {
  if (isServiceDir(platform.memberDir)) return (await import('../platforms/systemd/restart.ts')).SYSTEMD_RESTARTER
  const { path } = platform.memberDir
  // A program has no directory but the member's.
  const nodeDir = platform.isProgram === true ? path : dirname(path)
  return (await import('../platforms/process/restart.ts')).processRestarter(platform, node, nodeDir)
}

/** Returns the remedies for the member in a directory. */
export function remediesFor (memberDir: MemberDir): Remedies {
  return choosePlatform(memberDir).remedies
}

/**
 * Returns the platform on which `lockkeeper join` runs.
 * @param isService true if it only prepares the start of etcd, as it does for etcd.service
 */
export function chooseJoinPlatform (memberDir: MemberDir, isService: boolean): Platform {
  return isService && isServiceDir(memberDir) ? systemdPlatform(memberDir) : processPlatform(memberDir, 'join')
}

/** Returns the remedy that starts the local server. In an attached cluster, a server has no member or platform. */
export async function chooseServerStart (platform: Platform | undefined): Promise<string> {
  const isService = await isInstalled('server').catch(() => false)
  if (platform === undefined) return isService ? SYSTEMD_REMEDIES.startServer : START_SERVE
  const isUninstalled = isServiceDir(platform.memberDir) && !isService
  return isUninstalled ? 'run `lockkeeper install server`' : platform.remedies.startServer
}

/** `run` keeps its member in `member`. A joiner of that name is in `members/member`. */
function isNodeMemberDir (memberDir: MemberDir): boolean {
  const parentDir = dirname(memberDir.path)
  return memberDir.path === serverMemberDir(parentDir).path && basename(parentDir) !== 'members'
}
