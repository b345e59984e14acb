/** The guides' procedures, which the states, the operations and the advice share. Each keeps the facts up to date. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { capture } from '../../support/capture.ts'
import { SHARED_DIR } from './host.ts'
import type { Host } from './host.ts'
import { waitUntilStarted } from './operator.ts'
import type { Operator } from './operator.ts'
import { readClusterId } from './site.ts'
import type { Facts, Site } from './site.ts'

/** The name `root` keeps the certificate working once etcd's authentication is enabled. */
const CLIENT = 'root'
export const ROTATION_FILE = `${SHARED_DIR}/rotation`
export const RESTORE = 'restore --yes --no-systemd'

/** What a restore starts from, and has to keep. */
export interface Source {
  /** The arguments of `restore`. */
  readonly args: string
  readonly keys: readonly string[]
  readonly ca: number
}

/** The backup that was taken as soon as the cluster had formed. */
export const FIRST_BACKUP = `${SHARED_DIR}/first.tgz`

/** Returns the directory of the client that has a certificate from a CA, if there is one. */
export function findClient ({ sharedDir }: Site, ca: number): string | undefined {
  return existsSync(join(sharedDir, `client-${ca}`)) ? `${SHARED_DIR}/client-${ca}` : undefined
}

/** Issues the client's certificate, and keeps a copy for the audit. */
export async function issueClient (operator: Operator, host = operator.site.node): Promise<void> {
  await operator.run(host, `cert issue ${CLIENT} --out=${SHARED_DIR}/client`)
  await host.mustRun(`cp --archive --dereference -T ${SHARED_DIR}/client ${SHARED_DIR}/client-${host.config.ca}`)
}

/** Creates a bearer token, which a restore or a rotation must delete. */
export async function createAdminToken (operator: Operator): Promise<string> {
  const token = capture(/^(\w+\.\w+)$/m, await operator.run(operator.site.node, 'token create --role=admin --ttl=0'))
  operator.site.facts.tokens.valid.push(token)
  return token
}

function revokeTokens ({ tokens }: Facts): void {
  tokens.revoked.push(...tokens.valid.splice(0))
}

export function dismiss ({ facts }: Site, host: Host): void {
  facts.members = facts.members.filter(name => name !== host.name)
}

/** Takes a backup, and then writes a key that the backup lacks. */
export async function backUp (operator: Operator, args = `${SHARED_DIR}/backup.tgz`): Promise<Source> {
  const { node, facts } = operator.site
  const keys = [...facts.keys]
  await operator.run(node, `backup ${args}`)
  await operator.write(`after-backup-${keys.length}`)
  return { args, keys, ca: node.config.ca }
}

/** Restores on a host, starts it, and returns the output. The result is not the kept cluster yet. */
export async function startRestored (operator: Operator, host: Host, args: string): Promise<string> {
  const output = await operator.run(host, `${RESTORE} ${args}`)
  if (output.includes('cannot be fenced')) operator.site.facts.mayHaveRival = true
  if (host.isRunning) return output
  host.startService()
  await waitUntilStarted(host)
  return output
}

export async function restore (operator: Operator, host: Host, source: Source): Promise<void> {
  const { site } = operator
  // A member under a retired CA cannot verify a second successor. docs/protocol.md lists this gap.
  const isLockedOut = ({ config }: Host): boolean => config.options !== undefined && config.ca < site.facts.oldestCa
  if (site.hosts.some(isLockedOut)) site.facts.mayHaveRival = true
  await startRestored(operator, host, source.args)
  await keepRestored(site, host, source)
  if (findClient(site, host.config.ca) === undefined) await issueClient(operator)
}

/** A restore keeps the newer of the host's CA and its source's, and retires all older ones. */
export async function keepRestored (site: Site, host: Host, { keys, ca }: Source): Promise<void> {
  host.config.ca = Math.max(host.config.ca, ca)
  const clusterId = await readClusterId(host)
  const members = [host.name]
  site.facts = { ...site.facts, clusterId, members, keys: [...keys], oldestCa: host.config.ca, nextCa: undefined }
  revokeTokens(site.facts)
}

/** Switches all other members off, and restores from the data of one. */
export async function restoreSurvivor (operator: Operator, options = ''): Promise<void> {
  const { site } = operator
  const { node, facts } = site
  await site.switchOff(site.members.filter(host => host !== node))
  const ca = options.includes('--new-ca') ? facts.caCount++ : node.config.ca
  await restore(operator, node, { args: `--from-local-data ${options}`, keys: facts.keys, ca })
}

/** Runs `rotate-ca start` on the first node of a rotation. */
export async function startRotation (operator: Operator, host: Host): Promise<void> {
  const { facts } = operator.site
  await operator.run(host, 'cert rotate-ca start', `> ${ROTATION_FILE}.new`)
  // With --token-file, which is the advice if another node has started, the command prints no token.
  if (facts.nextCa === undefined) await host.mustRun(`mv ${ROTATION_FILE}.new ${ROTATION_FILE}`)
  facts.nextCa ??= facts.caCount++
  host.config.ca = facts.nextCa
}

/** Runs `rotate-ca start` on the members that have not, and gives the client a new certificate. */
export async function spreadRotation (operator: Operator): Promise<void> {
  const { site } = operator
  const { nextCa = 0 } = site.facts
  for (const host of site.members.filter(({ config }) => config.ca !== nextCa)) {
    await operator.boot([host])
    await operator.run(host, `cert rotate-ca start --token-file=${ROTATION_FILE}`)
    host.config.ca = nextCa
  }
  await issueClient(operator)
}

/** Completes the rotation that is under way. */
export async function finishRotation (operator: Operator): Promise<void> {
  const { site } = operator
  await spreadRotation(operator)
  for (const host of site.members) await operator.run(host, 'cert rotate-ca finish')
  site.facts.oldestCa = site.facts.nextCa ?? 0
  site.facts.nextCa = undefined
  revokeTokens(site.facts)
}

export async function rotate (operator: Operator): Promise<void> {
  await startRotation(operator, operator.site.node)
  await finishRotation(operator)
}

/** Restarts the members one at a time. One that is down is started first, so that the quorum holds. */
export async function restartMembers (operator: Operator): Promise<void> {
  const running = operator.site.members.filter(({ isRunning }) => isRunning)
  await operator.boot(operator.site.members)
  for (const host of running) await operator.restart(host)
}
