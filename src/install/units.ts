/** The units of deploy/systemd/, with the program and the options of this host in them. */
import { MEMBER_UNIT, SERVER_UNIT } from './assets.ts'

export type ServiceRole = 'server' | 'member'

interface Service {
  /** The name of its unit. */
  readonly name: string
  readonly template: string
  /** The line that runs Lockkeeper: its start, the program, the fixed arguments, and the options given. */
  readonly command: RegExp
  readonly dataDir: string
}

export const SERVICES: Readonly<Record<ServiceRole, Service>> = {
  server: {
    name: 'lockkeeper',
    template: SERVER_UNIT,
    command: /^(ExecStart=)(.+?)( serve)\b(.*)$/m,
    dataDir: '/var/lib/lockkeeper'
  },
  member: {
    name: 'etcd',
    template: MEMBER_UNIT,
    command: /^(ExecStartPre=)(.+?)( join --data-dir=\S+ --token-file=\S+ --etcd-env-file=\S+)( .*|)$/m,
    dataDir: '/var/lib/etcd'
  }
}

/** For the keys of another program's etcd, which belong to root. */
const ROOT = `# This root may read all files, and write only its own.
User=root`

/**
 * @param program what starts Lockkeeper
 * @param options as {@link quoteCommandLine} writes them
 * @param etcd the etcd to run, unless it is the one on the PATH
 */
export function renderUnit (role: ServiceRole, program: readonly string[], options: string, etcd?: string): string {
  const { template, command } = SERVICES[role]
  let unit = template.slice(template.indexOf('[Unit]')).replace(command, (_line, start: string, _, verb: string) =>
    `${start}${quoteCommandLine(program)}${verb}${options === '' ? '' : ` ${options}`}`)
  if (isAttachedServer(role, options)) {
    unit = unit
      .replace('User=lockkeeper', ROOT)
      .replace(/^CapabilityBoundingSet=$/m, 'CapabilityBoundingSet=CAP_DAC_READ_SEARCH')
      .replace(/^After=.*$/m, line => `${line} k0scontroller.service`)
  }
  if (etcd !== undefined) {
    unit = unit
      .replace('[Service]\n', () => `[Service]\nEnvironment=${quoteCommandLine([`LOCKKEEPER_ETCD_BINARY=${etcd}`])}\n`)
      .replace(/^(ExecStart=.*) etcd$/m, (_line, launcher: string) => `${launcher} ${quoteCommandLine([etcd])}`)
  }
  return `# Written by \`lockkeeper install ${role}\`. To change its options, run that again.\n${unit}`
}

/** Whether a server with these options uses an etcd that is not Lockkeeper's, and its keys. */
export function isAttachedServer (role: ServiceRole, options: string): boolean {
  return role === 'server' && /(^| )"?--(k0s|etcd-endpoints)\b/.test(options)
}

/** What a unit was installed with. */
export interface UnitSettings {
  /** As {@link quoteCommandLine} writes them. */
  readonly options: string
  readonly etcd: string | undefined
}

/** @returns undefined for a unit that is not Lockkeeper's */
export function parseUnitSettings (role: ServiceRole, unit: string): UnitSettings | undefined {
  const options = SERVICES[role].command.exec(unit)?.[4]?.trim()
  const etcd = /^Environment="?LOCKKEEPER_ETCD_BINARY=([^"\n]+)/m.exec(unit)?.[1]?.replaceAll('%%', '%')
  return options === undefined ? undefined : { options, etcd }
}

/** Quotes for systemd, which reads a dollar and a percent sign as the beginning of something. */
export function quoteCommandLine (args: readonly string[]): string {
  return args.map(arg => {
    const text = arg.replaceAll('%', '%%').replaceAll('$', '$$$$')
    return /^[^\s"'\\;]+$/.test(text) ? text : `"${text.replace(/["\\]/g, '\\$&')}"`
  }).join(' ')
}
