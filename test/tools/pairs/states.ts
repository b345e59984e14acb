/** The rows of the table: the states that documented operations can leave, also half done. */
import assert from 'node:assert'
import { existsSync } from 'node:fs'
import { formatEtcdctl } from '../audit/etcdctl.ts'
import { until } from '../../support/until.ts'
import { SHARED_DIR } from './host.ts'
import type { Host, HostConfig } from './host.ts'
import { formatCommand, TOKEN_FILE, waitUntilStarted } from './operator.ts'
import type { Operator } from './operator.ts'
import {
  backUp, createAdminToken, dismiss, FIRST_BACKUP, issueClient, keepRestored, RESTORE, restore, restoreSurvivor, rotate,
  spreadRotation, startRotation
} from './procedures.ts'
import { GROUP_NAME, readClusterId } from './site.ts'

/** The third host is the one that differs from the others. The operations that need a target choose it. */
type Step = (operator: Operator, first: Host, second: Host, third: Host) => Promise<unknown>

export interface State {
  /** Creates the cluster of three. Default: with `init` and tokens */
  readonly found?: Step
  readonly change?: Step
}

export const STATES = {
  'plain': {},
  'elected': { found: holdElection },
  'join-pending': {
    async change (operator) {
      const joiner = await operator.site.bootSpare()
      await operator.giveToken(joiner)
      await joiner.mustRun(`lockkeeper join --token-file=${TOKEN_FILE} --data-dir=${joiner.memberDir} ` +
        '--etcd-env-file=/var/lib/etcd.env')
      await joiner.switchOff()
      operator.site.facts.members.push(joiner.name)
    }
  },
  'paused': { change: async (operator, first) => operator.run(first, 'pause --yes') },
  'maintenance': { change: async (operator, _first, _second, third) => operator.run(third, 'maintenance begin') },
  'restarting': {
    async change (operator, first, _second, third) {
      // No unit ends this turn, so it must expire before a command that waits for it is killed.
      await operator.run(first, 'settings set turn-timeout=2m')
      assert.match(await operator.run(third, 'member take-turn'), /has the turn/)
    }
  },
  'member-down': { change: async (_operator, _first, _second, third) => third.switchOff() },
  'member-removed': {
    async change (operator, first, _second, third) {
      await third.switchOff()
      dismiss(operator.site, third)
      await operator.run(first, `member remove --yes ${third.name}`)
    }
  },
  'member-without-keys': { found: foundWith({}, '--no-ca-keys') },
  'member-of-client': { found: foundWith({ program: 'controller' }) },
  'previous-release': { found: foundWith({ release: 'previous' }) },
  'rotation-on-one': {
    async change (operator, _first, _second, third) {
      await startRotation(operator, third)
      await issueClient(operator, third)
    }
  },
  'rotation-on-all': { change: startEverywhere },
  'rotation-half-finished': {
    async change (operator, first) {
      await startEverywhere(operator, first)
      await operator.run(first, 'cert rotate-ca finish')
      await issueClient(operator, first)
    }
  },
  'rotation-abandoned': {
    async change (operator, first) {
      const { site } = operator
      await startEverywhere(operator, first)
      for (const host of site.members) {
        await operator.run(host, 'cert rotate-ca abandon')
        host.config.ca = 0
      }
      site.facts.nextCa = undefined
      await issueClient(operator)
    }
  },
  'rotation-complete': { change: rotate },
  'ca-renewed': { change: async (operator, first) => operator.run(first, 'cert renew-ca') },
  'restored': { change: async operator => restoreSurvivor(operator) },
  'restored-with-new-cas': { change: async operator => restoreSurvivor(operator, '--new-ca') },
  'restore-interrupted': {
    async change (operator, first) {
      const source = await backUp(operator)
      const command = first.start(formatCommand(first, `${RESTORE} --force ${source.args}`), line => {
        if (line.includes('wait until the member serves')) void first.switchOff()
      })
      await command.exited
      await until('the host is off', () => first.service === undefined)
      assert(existsSync(first.locate('restore.json')), 'the restore has committed, and has not finished')
      await keepRestored(operator.site, first, source)
      await operator.boot([first])
    }
  },
  'member-fenced': {
    async change (operator, first, second) {
      await restore(operator, first, await backUp(operator))
      await operator.rejoin(second)
    }
  },
  'database-full': {
    async change (operator, first) {
      await operator.run(first, 'settings set quota-backend-bytes=8000000')
      for (const host of operator.site.members) await operator.restart(host)
      await first.mustRun(`for round in $(seq 100); do
        head --bytes=500000 /dev/zero | { ${formatEtcdctl(first)} put /large; } || break
      done; ${formatEtcdctl(first)} alarm list | grep NOSPACE`)
    }
  },
  'auth-enabled': {
    async change (_operator, first) {
      await first.mustRun(`${formatEtcdctl(first)} user add root --no-password && ${formatEtcdctl(first)} auth enable`)
    }
  }
} satisfies Record<string, State>

/** Creates a cluster that has data, a client, tokens and a backup, and then brings it into a state. */
export async function prepare (operator: Operator, { found = foundWith({}), change }: State): Promise<void> {
  const { hosts: [first, second, third], facts } = operator.site
  await found(operator, first, second, third)
  facts.clusterId = await readClusterId(first)
  await operator.write('founded')
  await issueClient(operator)
  await createAdminToken(operator)
  const revoked = await createAdminToken(operator)
  await backUp(operator, FIRST_BACKUP)
  await operator.run(first, `token revoke ${revoked.split('.')[0]}`)
  facts.tokens.revoked.push(...facts.tokens.valid.splice(-1))
  await change?.(operator, first, second, third)
}

/** Returns the step that creates the cluster with `init`. The arguments apply to the third host. */
function foundWith (config: Partial<HostConfig>, tokenOptions = ''): Step {
  return async (operator, first, second, third) => {
    await first.boot()
    await operator.run(first, 'init')
    await operator.restart(first)
    operator.site.facts.members.push(first.name)
    await operator.join(second)
    Object.assign(third.config, config)
    await operator.join(third, { tokenOptions })
  }
}

async function holdElection ({ site }: Operator, ...hosts: Host[]): Promise<void> {
  for (const host of hosts) await host.boot()
  await site.hosts[0].mustRun(`lockkeeper token pre-shared --pki-dir=${SHARED_DIR}/group --ttl=0 ` +
    `--external-url=https://${GROUP_NAME}:9443 > ${SHARED_DIR}/group-token`)
  for (const host of hosts) {
    await host.mustRun(`cp --archive ${SHARED_DIR}/group /var/lib/pki && cp ${SHARED_DIR}/group-token ${TOKEN_FILE}`)
    host.config.options = `--pki-dir=/var/lib/pki --token-file=${TOKEN_FILE} --bootstrap-expect=3`
    host.startService()
    site.facts.members.push(host.name)
  }
  await Promise.all(hosts.map(waitUntilStarted))
}

async function startEverywhere (operator: Operator, first: Host): Promise<void> {
  await startRotation(operator, first)
  await spreadRotation(operator)
}
