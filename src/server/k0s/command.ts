/** Interprets the command line of `k0s controller`, as k0s's flag parser (spf13/pflag) does. */
import { parseArgs } from 'node:util'
import { isTrue } from '../../etcd/flags.ts'

export const JOIN_API_COMPONENT = 'control-api'

/** The flags that Lockkeeper reads, and those whose value could be mistaken for one of them. */
const OPTIONS = {
  'config': { type: 'string', short: 'c' },
  'data-dir': { type: 'string' },
  'disable-components': { type: 'string', multiple: true },
  'single': { type: 'boolean' },
  'token-file': { type: 'string' },
  'kube-controller-manager-extra-args': { type: 'string' },
  'kubelet-extra-args': { type: 'string' },
  'logging': { type: 'string', short: 'l' }
} as const

export interface ControllerFlags {
  readonly configFile: string | undefined
  readonly dataDir: string | undefined
  readonly tokenFile: string | undefined
  readonly isSingleNode: boolean
  readonly disabledComponents: readonly string[]
  /** Includes the values of the flags that Lockkeeper does not know, which differ between k0s versions. */
  readonly positionals: readonly string[]
}

/** Parses a `k0s controller` command. The last occurrence of a flag wins, and an empty value selects the default. */
export function parseControllerFlags (command: readonly string[]): ControllerFlags {
  // pflag accepts `-c=FILE`, whereas Node would take the equals sign as part of the value.
  const args = command.map(arg => arg.replace(/^(-[dv]*c)=/, '$1'))
  const { values, positionals } = parseArgs({ args, options: OPTIONS, strict: false })
  const componentLists = values['disable-components'] ?? []
  return {
    configFile: nonEmptyString(values.config),
    dataDir: nonEmptyString(values['data-dir']),
    tokenFile: nonEmptyString(values['token-file']),
    isSingleNode: isTrue(String(values.single)),
    disabledComponents: componentLists.flatMap(list => String(list).split(',')),
    positionals
  }
}

/** Returns those flags of a `k0s controller` command that decide where it keeps its data. They hold no secret. */
export function listStorageFlags (command: readonly string[]): string[] {
  const { dataDir, configFile, isSingleNode } = parseControllerFlags(command)
  const flags: string[] = []
  if (dataDir !== undefined) flags.push(`--data-dir=${dataDir}`)
  if (configFile !== undefined) flags.push(`--config=${configFile}`)
  if (isSingleNode) flags.push('--single')
  return flags
}

/** Returns a setting's value. k0s treats an empty one as unset. */
export function nonEmptyString (value: unknown): string | undefined {
  return typeof value === 'string' && value !== '' ? value : undefined
}

/** Reports whether a command shows the arguments of `k0s controller`, rather than hiding them in a script. */
export function isControllerCommand (command: readonly string[]): boolean {
  return command.includes('controller')
}

/** Reports whether a `k0s controller` command runs the built-in join API. */
export function isJoinApiEnabled (command: readonly string[]): boolean {
  return !parseControllerFlags(command).disabledComponents.includes(JOIN_API_COMPONENT)
}
