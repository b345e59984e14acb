/** What the operator does during a soak run. The host is chosen blindly, so many of these are mistakes. */
import { copyFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessage } from '../../../src/lib/errors.ts'
import type { Machine } from '../../support/machines.ts'
import { nowMs } from './history.ts'
import { listMemberHosts } from './observe.ts'
import type { Random } from './random.ts'
import { ETCDCTL, INSTALLER_TIMEOUT } from './testbed.ts'
import type { Operator } from './testbed.ts'

/** Values at the bounds of the settings, and beyond them. */
const EXTREME_SETTINGS = [
  'quota-backend-bytes=1000000', 'quota-backend-bytes=137438953472', 'quota-backend-bytes=9000000000000000',
  'heartbeat-interval=10 election-timeout=500', 'heartbeat-interval=2000 election-timeout=10000',
  'heartbeat-interval=1 election-timeout=5', 'heartbeat-interval=10000 election-timeout=50000',
  'max-request-bytes=65536', 'max-request-bytes=1', 'max-request-bytes=10485760',
  'auto-compaction-retention=1s', 'auto-compaction-retention=1ns',
  'start-timeout=10s', 'replace-after=1s', 'lock-ttl=3s', 'cert-ttl=1m', 'dead-member-timeout=10s'
]

/** The last attempt follows the end of every fault. */
const BOOT_ATTEMPTS = 3
const BOOT_RETRY_MS = 20_000

type Command = (operator: Operator, host: Machine, random: Random) => Promise<unknown>

export const COMMANDS = {
  /** Joins every host that has no member, and this one, all at once. */
  async join (operator, host, random) {
    const members = await listMemberHosts(operator.testbed)
    const joiners = operator.testbed.hosts.filter(other => other === host || !members.includes(other))
    const tokenFlags = random.oneIn(4) ? '--no-ca-keys' : ''
    await Promise.all(joiners.map(async joiner => operator.join(joiner, { tokenFlags })))
  },

  async leave (operator, host) {
    await operator.run(host, `lockkeeper uninstall member --yes ${INSTALLER_TIMEOUT}`)
  },

  async rejoin (operator, host) {
    await operator.join(host, { flags: '--rejoin' })
  },

  /** Removes the host's member from another host, whether or not it is down, and joins it again. */
  async replace (operator, host, random) {
    const other = random.pick(operator.testbed.hosts.filter(other => other !== host))
    await operator.run(other, `lockkeeper member remove --yes ${host.name}`)
    await operator.join(host, { flags: '--rejoin' })
  },

  /** The plan terminates a host meanwhile. Every empty host boots with the group's token, and retries. */
  async replaceInGroup (operator, host) {
    const { testbed } = operator
    await operator.run(host, 'lockkeeper settings set dead-member-timeout=30s')
    const token = await operator.createToken('--ttl=0')
    if (token === undefined) return
    for (let attempt = 0; attempt < BOOT_ATTEMPTS; attempt++) {
      await sleep(BOOT_RETRY_MS)
      const members = await listMemberHosts(testbed)
      await Promise.all(testbed.hosts.filter(other => !members.includes(other))
        .map(async empty => operator.run(empty, `lockkeeper install member ${INSTALLER_TIMEOUT}`, token)))
    }
  },

  rotate: async (operator, host) => rotateCas(operator, [host]),

  async changeSettings (operator, host, random) {
    const { code } = await operator.run(host, `lockkeeper settings set ${random.pick(EXTREME_SETTINGS)}`)
    if (code === 0 && !random.oneIn(3)) await reinstallAll(operator, random)
  },

  async upgrade (operator, _host, random) {
    await reinstallAll(operator, random, '--etcd-version 3.6')
  },

  /** Follows etcd's procedure, or forgets its first step. */
  async downgrade (operator, host, random) {
    if (!random.oneIn(4)) await operator.run(host, `${ETCDCTL} downgrade enable 3.5`)
    await reinstallAll(operator, random, '--etcd-version 3.5')
  },

  async enableAuth (operator, host) {
    await operator.run(host, `${ETCDCTL} user add root --no-password`)
    await operator.run(host, `${ETCDCTL} auth enable`)
  },

  async defrag (operator, host, random) {
    await operator.run(host, `lockkeeper defrag ${random.oneIn(2) ? '--compact' : ''}`)
  },

  async backUp (operator, host) {
    const { testbed } = operator
    const name = `backup-${Math.round(nowMs())}`
    const put = await host.run(`${ETCDCTL} put /soak/${name} ''`)
    const backup = await operator.run(host, `lockkeeper backup --json ${name}.tgz`)
    if (backup.code !== 0) return
    // Without quorum, a backup may lack what was acknowledged, and says so.
    const mustHaveMarker = put.code === 0 && !backup.output.includes('"NoQuorum"')
    const path = join(testbed.directory, `${name}.tgz`)
    const startMs = nowMs()
    try {
      await host.waitForDisk()
      await copyFile(join(host.diskDir, 'root', `${name}.tgz`), path)
      testbed.backups.push({ path, marker: mustHaveMarker ? `/soak/${name}` : undefined })
    } catch (error) {
      // A fault may have wiped the disk by now.
      testbed.reportFailedStep('durability', host, `its backup is gone: ${errorMessage(error)}`, startMs)
    }
  },

  async restore (operator, host, random) {
    await operator.restore(host, random.pick(operator.testbed.backups), chooseConsent(random))
  },

  async restoreLocalData (operator, host, random) {
    await operator.run(host, `lockkeeper restore --yes --from-local-data ${chooseConsent(random)} ${INSTALLER_TIMEOUT}`)
  },

  async forceRestore (operator, host, random) {
    await operator.restore(host, random.pick(operator.testbed.backups), '--force')
  }
} satisfies Record<string, Command>

export type CommandName = keyof typeof COMMANDS

/**
 * Follows "Rotate the CAs" in docs/runbooks.md, which also continues a rotation that is under way.
 * @param starters the hosts on which to try the first step, until one prints the token
 */
export async function rotateCas (operator: Operator, starters: readonly Machine[]): Promise<void> {
  const { testbed } = operator
  for (const starter of starters) {
    const { code } = await operator.run(starter, 'lockkeeper cert rotate-ca start --yes > rotation')
    const { code: readCode, output: token } = await starter.run('cat rotation')
    if (code !== 0 || readCode !== 0) continue
    for (const host of (await listMemberHosts(testbed)).filter(other => other !== starter)) {
      await host.run(`echo ${token.trim()} > rotation`)
      await operator.run(host, 'lockkeeper cert rotate-ca start --token-file rotation')
    }
    break
  }
  for (const host of await listMemberHosts(testbed)) {
    await operator.run(host, `lockkeeper cert rotate-ca finish --yes ${INSTALLER_TIMEOUT}`)
  }
}

/** An operator who restores usually takes the silent members for lost, rightly or not. */
function chooseConsent (random: Random): string {
  return random.oneIn(4) ? '' : '--assume-lost'
}

/** Reruns the installer on every member, in turn or all at once. */
async function reinstallAll (operator: Operator, random: Random, flags = ''): Promise<void> {
  const members = await listMemberHosts(operator.testbed)
  const command = `lockkeeper install member ${flags} ${INSTALLER_TIMEOUT}`
  if (random.oneIn(2)) {
    await Promise.all(members.map(async host => operator.run(host, command)))
    return
  }
  for (const host of members) {
    const { code } = await operator.run(host, command)
    if (code !== 0) return
  }
}
