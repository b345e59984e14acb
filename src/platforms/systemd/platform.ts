/** A member that etcd.service runs, beside lockkeeper.service and lockkeeper-sync.service. */
import { existsSync, realpathSync } from 'node:fs'
import { errorMessage } from '../../lib/errors.ts'
import { unfenceHost } from '../../member/fencing/unfence.ts'
import type { Platform } from '../../member/platform.ts'
import { OLD_DATA_NOTE } from '../../member/remedies.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { hasFallenBack, hasJoinerTimedOut } from './fallback.ts'
import { findMissingService } from './missing-service.ts'
import { readInstalledPath, readServiceConfig } from './service-config.ts'
import { hasSystemd, readLastFailure, readServiceState, runJob } from './systemctl.ts'
import type { ServiceFailure } from './systemctl.ts'
import { isInstalled, SERVICES } from './units.ts'

const NEXT_START = 'etcd.service retries every few seconds, unless you stopped it'
const REPLACE = 'run `lockkeeper install member --rejoin --token-file -` ' +
  `with a token from \`lockkeeper token create\` on a running node (${OLD_DATA_NOTE})`

/** The installer keeps the options that a command does not repeat. */
export const SYSTEMD_REMEDIES: Remedies = {
  start: 'run `lockkeeper install member`',
  restart: 'run `systemctl restart etcd`',
  readLog: 'run `journalctl -u etcd`',
  startServer: 'run `systemctl start lockkeeper`',
  checkSync: 'run `systemctl status lockkeeper-sync`',
  move: 'run `lockkeeper install member --peer-url URL`',
  unfence: 'run `lockkeeper member unfence`',
  join: options => `run \`lockkeeper install member ${options === undefined ? '' : `${options} `}--token-file -\``,
  useEtcd: version => `run \`lockkeeper install member --etcd-version ${version}\` with the same other options`,
  rejoin: () => REPLACE,
  replace: () => REPLACE,
  recoverQuorum: 'see "Quorum is lost" in docs/runbooks.md',
  restartMembers: 'run `lockkeeper install member` on each host, one at a time',
  stopNodes: 'run `systemctl disable --now etcd && sync -f /etc` there, and the same for lockkeeper if it is installed',
  addFencedNodes: 'run `lockkeeper token create`, then `lockkeeper install member --rejoin --token-file -` on each. ' +
    'If a host\'s address has changed, add --peer-url with its new URL'
}

/** Reports whether this host runs systemd, and a directory is the one that etcd.service uses. */
export function isServiceDir (memberDir: MemberDir): boolean {
  const serviceDir = SERVICES.member.dataDir
  const allExist = hasSystemd() && existsSync(serviceDir) && existsSync(memberDir.path)
  return allExist && realpathSync(serviceDir) === realpathSync(memberDir.path)
}

/** What only root may be able to find out, because it takes the journal, or D-Bus. */
export interface ServiceFacts {
  readonly lastFailure?: ServiceFailure | undefined
  readonly isSyncStopped?: boolean
  readonly hasTimedOut?: boolean
}

/** Asks systemd about the member's services. Whatever it does not answer is left out. */
export async function inspectServices (): Promise<ServiceFacts> {
  const [lastFailure, sync, hasTimedOut] = await Promise.all([
    readLastFailure(SERVICES.member.name).catch(() => undefined),
    readServiceState(SERVICES.sync.name).catch(() => undefined),
    hasJoinerTimedOut().catch(() => false)
  ])
  return { lastFailure, isSyncStopped: sync?.status === 'stopped', hasTimedOut }
}

/** Returns the platform of the member that etcd.service runs. */
export function systemdPlatform (memberDir: MemberDir, services: ServiceFacts = {}): Platform {
  const { lastFailure, isSyncStopped = false, hasTimedOut = false } = services
  const remedies = SYSTEMD_REMEDIES
  return {
    memberDir,
    remedies,
    async readLastStart () {
      // In a crash loop, the process that systemd listed has usually exited by now.
      const hasExited = lastFailure !== undefined && !existsSync(`/proc/${lastFailure.pid}`)
      const exitError = hasExited ? lastFailure.message : undefined
      if (!await hasFallenBack()) return { exitError }
      return { exitError, fallback: hasTimedOut ? 'timeout' : 'failed' }
    },
    services: {
      retire: disableServices,
      findMissing: async () => findMissingService(memberDir, { isSyncStopped }),
      readEtcdPath: async () => readInstalledPath('member', 'etcd-binary')
    },
    unfence: async (member, request) => unfenceHost({ memberDir, remedies }, member, request, NEXT_START)
  }
}

/** The services restart whenever they exit, and would refuse a member that has left every few seconds. */
async function disableServices (): Promise<string | undefined> {
  const units = [`${SERVICES.member.name}.service`]
  try {
    if (!await isInstalled('member')) return undefined
    if (await hasOwnServer()) units.push(`${SERVICES.server.name}.service`)
    await runJob('disable', '--now', ...units)
    return `Stopped and disabled ${units.join(' and ')}. To remove the services, run \`lockkeeper uninstall member\`.`
  } catch (error) {
    return `Cannot stop ${units.join(' and ')}, which will keep restarting: ${errorMessage(error)}. ` +
      'Run `lockkeeper uninstall member` as root.'
  }
}

/** Reports whether the installed server serves the installed member, and not an etcd that an option names. */
async function hasOwnServer (): Promise<boolean> {
  if (!await isInstalled('server')) return false
  const config = await readServiceConfig('server')
  return !config.has('etcd-endpoints') && !config.has('k0s')
}
