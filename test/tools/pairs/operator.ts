/** Runs commands as an operator does: each completes, or refuses with nothing changed and advice that works. */
import { existsSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { formatEtcdctl, KEY_PREFIX, listMembers, put } from '../audit/etcdctl.ts'
import { parseDoctorReport } from '../audit/rules.ts'
import { capture } from '../../support/capture.ts'
import { FatalError, until } from '../../support/until.ts'
import type { Host } from './host.ts'
import { hasCaKeys } from './site.ts'
import type { Site } from './site.ts'

/** A state can have several blockers, and each refusal names one. */
const MAX_REFUSALS = 8
/** Advice may lead to a command that refuses with other advice. Beyond this depth, it goes in a circle. */
const MAX_ADVICE_DEPTH = 6
/** A joiner that waits for one of these needs no operator. */
const PASSING_REASONS = ['Stabilizing', 'QuorumUnknown', 'Queued']
/** Outlasts the lease in the state `restarting`. */
const RESTART_TIMEOUT_MS = 180_000
/** How a message names the member that has a restart's turn. */
export const RESTARTING = /\) is restarting/
export const TOKEN_FILE = '/var/lib/token'

/** The printed text that an operator follows, and where it was printed. */
export interface Advised {
  readonly operator: Operator
  readonly host: Host
  /** The pattern's first group. */
  readonly argument: string
  /** False for one of `doctor`'s findings. */
  readonly isRefusal: boolean
}

export interface Advice {
  /** Matches the instruction itself, because the printed text is what is being tested. */
  readonly pattern: RegExp
  /** Default: always. A message can have alternatives, of which only one fits the operator's situation. */
  readonly isWanted?: (advised: Advised) => boolean | Promise<boolean>
  readonly follow?: (advised: Advised) => Promise<unknown>
  /** The options to add to the command that was refused. */
  readonly add?: (advised: Advised) => string
  /** True if following it does the work of the command that was refused. */
  readonly replacesCommand?: boolean
}

interface Followed {
  readonly options: string
  readonly replacesCommand: boolean
}

/** Ends a cell whose operation makes no sense in its state. */
export class NotApplicable extends Error {}

export class Operator {
  readonly site: Site
  readonly #advice: readonly Advice[]
  /** The advice that is being followed, outermost first. */
  readonly #following: string[] = []

  constructor (site: Site, advice: readonly Advice[]) {
    this.site = site
    this.#advice = advice
  }

  /** Runs `lockkeeper` for a host's member until it completes, and returns the output. `suffix` is shell syntax. */
  async run (host: Host, args: string, suffix = ''): Promise<string> {
    const options: string[] = []
    for (let refusals = 0; refusals < MAX_REFUSALS; refusals++) {
      const command = formatCommand(host, [args, ...options].join(' '))
      const before = await describeSite(this.site, host)
      const { code, output } = await host.run(`${command} ${suffix}`)
      if (code === 0) return output
      const after = await describeSite(this.site, host)
      const changed = [...after].filter(([name, value]) => (before.get(name) ?? value) !== value).map(([name]) => name)
      if (changed.length > 0) throw new Error(`\`${command}\` failed, and changed ${changed.join(', ')}: ${output}`)
      const followed = await this.#follow(host, output, options)
      if (followed === undefined) throw new FatalError(`\`${command}\` has no usable advice on ${host.name}: ${output}`)
      if (followed.replacesCommand) return output
      options.push(followed.options)
    }
    throw new Error(`\`lockkeeper ${args}\` still refuses on ${host.name}, after ${MAX_REFUSALS} pieces of advice`)
  }

  /**
   * Follows the first advice in a text. Returns undefined if there is none.
   * @param usedOptions those that were added so far, if the text is a refusal
   */
  async #follow (host: Host, text: string, usedOptions?: readonly string[]): Promise<Followed | undefined> {
    for (const { pattern, isWanted, follow, add, replacesCommand = false } of this.#advice) {
      const match = pattern.exec(text)
      if (match === null) continue
      const advised = { operator: this, host, argument: match[1] ?? '', isRefusal: usedOptions !== undefined }
      const options = add?.(advised) ?? ''
      const canAdd = usedOptions !== undefined && !usedOptions.includes(options)
      if ((add !== undefined && !canAdd) || await isWanted?.(advised) === false) continue
      this.site.log(`the operator follows "${match[0]}"`)
      if (this.#following.length === MAX_ADVICE_DEPTH) {
        throw new FatalError(`the advice goes in a circle: ${this.#following.join(', ')}`)
      }
      this.#following.push(match[0])
      try {
        await follow?.(advised)
      } finally {
        this.#following.pop()
      }
      return { options, replacesCommand }
    }
    return undefined
  }

  /** Follows the advice for one of `doctor`'s findings. Returns whether `doctor` has passed, with nothing to follow. */
  async consultDoctor (host: Host, severities: readonly string[]): Promise<boolean> {
    const { code, output } = await host.run(formatCommand(host, 'doctor --json'))
    const { findings } = parseDoctorReport(host.name, code, output)
    for (const { severity, message, remediation } of findings) {
      if (!severities.includes(severity)) continue
      if (await this.#follow(host, `${message} ${remediation}`) !== undefined) return false
    }
    return code === 0
  }

  /** A restart's turn ends by itself, so the operator only waits. */
  async awaitRestart (): Promise<void> {
    const { node } = this.site
    await until('the restart\'s turn has ended', async () => {
      const { output } = await node.run(`sleep 5; ${formatCommand(node, 'status')}`)
      return !output.includes('restarting')
    }, RESTART_TIMEOUT_MS)
  }

  /** Joins a host with a new token. While it is kept waiting, follows `doctor` on a node. */
  async join (host: Host, { tokenOptions = '', options = '' } = {}): Promise<void> {
    const { site } = this
    await host.boot()
    await this.giveToken(host, tokenOptions)
    let service = host.startService(options)
    for (let waits = 0; waits < MAX_REFUSALS; waits++) {
      await until(`${host.name} joins or waits`, () => isUp(host) || service.hasExited || isKeptWaiting(host))
      if (isUp(host)) {
        host.config.ca = site.node.config.ca
        site.facts.members.push(host.name)
        return
      }
      if (service.hasExited) throw new Error(`${host.name} cannot join: ${service.findLine('lockkeeper: ')}`)
      // `doctor` does not report a restart, because it is routine.
      if (RESTARTING.test(findWait(host) ?? '')) await this.awaitRestart()
      await this.consultDoctor(site.node, ['error', 'warning'])
      // The joiner may be sleeping for a long Retry-After, and a rotation deletes its token.
      if (!isKeptWaiting(host)) continue
      await service.stop('SIGTERM')
      await this.giveToken(host, tokenOptions)
      service = host.startService(options)
    }
    throw new Error(`${host.name} cannot join, and \`doctor\` gives no advice that works`)
  }

  /** Joins a host again, as its member says once it has exited. */
  async rejoin (host: Host): Promise<void> {
    const hasData = existsSync(host.locate('etcd/member'))
    const { ca } = this.site.node.config
    const isLockedOut = host.config.ca < ca && host.service?.findLine('NoLeader') !== undefined
    const isJoiner = !hasData || (hasLogged(host, 'member-admitted') && !hasLogged(host, 'member-voter'))
    // No notice may reach a joiner, a member without a server, or one under another CA.
    const getsNoNotice = isJoiner || !hasCaKeys(host) || host.config.ca > ca || isLockedOut
    if (host.isRunning && getsNoNotice) return this.#rejoinUnfenced(host)
    const hasAdvice = (): boolean => host.service?.findLine('To join as a new member') !== undefined
    await until(`${host.name} has exited, or says how to rejoin`, () => !host.isRunning || hasAdvice())
    // A member that learns of its removal while it runs exits as after `leave`. Its next start is refused.
    if (host.service?.findLine('"member-left"') !== undefined) await this.restart(host)
    await host.service?.stop('SIGTERM')
    const output = host.service?.output() ?? ''
    const option = /--move-aside \w+/.exec(output)?.[0]
    if (option !== undefined) return this.join(host, { options: option })
    if (output.includes('Create a new token')) return this.join(host)
    const directory = /rename (\S+), and start it with a new token/.exec(output)?.[1]
    if (directory === undefined) throw new Error(`${host.name} does not say how to rejoin: ${output.slice(-1_000)}`)
    return this.#renameAndJoin(host, directory)
  }

  /** Follows the last message of `restore`. */
  async #rejoinUnfenced (host: Host): Promise<void> {
    await host.service?.stop('SIGTERM')
    if (host.config.program === 'controller') return this.#renameAndJoin(host, host.dataDir)
    const memberId = capture(/"memberId": "(\w+)"/, await readFile(host.locate('member.json'), 'utf8'))
    return this.join(host, { options: `--move-aside ${memberId}` })
  }

  async #renameAndJoin (host: Host, directory: string): Promise<void> {
    await host.mustRun(`mv --backup=numbered -T ${directory} ${directory}.old`)
    return this.join(host)
  }

  /** Puts a new token where the host's program reads it at every start, as in a container. */
  async giveToken (host: Host, tokenOptions = ''): Promise<void> {
    const output = await this.run(this.site.node, `token create ${tokenOptions}`)
    await host.mustRun(`echo ${/^[\w+/=-]{100,}$/m.exec(output)?.[0]} > ${TOKEN_FILE}`)
    if (host.config.options?.includes(TOKEN_FILE) !== true) host.config.options = `--token-file=${TOKEN_FILE}`
  }

  /** Writes a key that the cluster must keep, if it acknowledges that. */
  async write (name: string): Promise<void> {
    const { facts, node } = this.site
    const key = `${KEY_PREFIX}${name}`
    if (await put(node, key) === facts.clusterId) facts.keys.push(key)
  }

  /** Boots hosts, and waits until each member has started or has exited. A former one may wait forever. */
  async boot (hosts: readonly Host[]): Promise<void> {
    await Promise.all(hosts.map(async host => host.boot()))
    const isStranded = (host: Host): boolean =>
      !this.site.members.includes(host) && findWait(host) !== undefined
    await Promise.all(hosts.map(async host => {
      await until(`${host.name} has started`, () => hasStarted(host) || isStranded(host))
    }))
  }

  async restart (host: Host): Promise<void> {
    await host.service?.stop('SIGTERM')
    host.startService()
    await waitUntilStarted(host)
  }
}

/** The guides say to add `--data-dir` to every command. */
export function formatCommand ({ dataDir }: Host, args: string): string {
  return `lockkeeper ${args} --data-dir=${dataDir}`
}

function hasLogged ({ service }: Host, event: string): boolean {
  return service?.findLine(`"event":"${event}"`) !== undefined
}

function isUp (host: Host): boolean {
  return host.isRunning && hasLogged(host, hasCaKeys(host) && host.config.program === 'node' ? 'ready' : 'member-voter')
}

/** Returns the last line in which a host's program says that it waits. */
function findWait ({ service }: Host): string | undefined {
  return service?.findLine('"etcd-not-ready"') ?? service?.findLine('"member-waiting"')
}

function isKeptWaiting (host: Host): boolean {
  const { name, service } = host
  const admission = service?.findLine('"member-admitted"') ?? service?.findLine('"member-voter"')
  if (service === undefined || admission !== undefined) return false
  const line = findWait(host)
  if (line === undefined) return false
  const { reason, detail } = JSON.parse(line) as { reason: string, detail: string }
  return reason === 'JoinInProgress' ? !detail.includes(name) : !PASSING_REASONS.includes(reason)
}

function hasStarted (host: Host): boolean {
  return isUp(host) || !host.isRunning
}

export async function waitUntilStarted (host: Host): Promise<void> {
  await until(`${host.name} has started`, () => hasStarted(host))
}

/** Describes what a refusal must leave alone. What cannot be read is left out. */
async function describeSite (site: Site, actor: Host): Promise<Map<string, string>> {
  const parts = new Map<string, string>()
  const read = async (name: string): Promise<string> => readFile(actor.locate(name), 'utf8').catch(() => '')
  for (const name of ['pki/ca.key', 'restore.json']) parts.set(name, await read(name))
  const rotation = await read('pki/rotation.json')
  // A member that has finished deletes its record by itself, once all others have finished too.
  parts.set('its rotation', /"(?:finished|complete)"/.test(rotation) ? '' : rotation)
  parts.set('its member', String((await read('member.json')).match(/"(clusterId|memberId|phase)": "\w+"/g)))
  const entries = await readdir(actor.locate('etcd')).catch(() => [])
  parts.set('its data', entries.filter(name => name.includes('aside')).join())
  for (const host of site.members) {
    parts.set(`the fence of ${host.name}`, String(existsSync(host.locate('fenced.json'))))
  }

  const running = site.members.filter(({ isRunning }) => isRunning)
  const [witness] = running
  if (witness === undefined || running.length <= site.members.length / 2) return parts
  const [list, settings] = await Promise.all([
    listMembers(witness), witness.run(`${formatEtcdctl(witness)} get /lockkeeper/settings`)
  ])
  if (list !== undefined) parts.set('the members', list.members.map(({ id }) => id).join())
  if (settings.code === 0) parts.set('the settings', settings.output)
  return parts
}
