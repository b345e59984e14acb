/**
 * Sets switches, the options without a value, from the environment and the config file. commander cannot: it turns a
 * switch on for any value of its variable, even `false`, and checks for conflicts before the file is read.
 */
import { InvalidArgumentError } from 'commander'
import type { Command, Option } from 'commander'
import { variableName } from '../config/options.ts'
import { parseBoolean, rejectValue } from '../config/parse.ts'
import { UsageError } from '../lib/errors.ts'

/** These commands change nothing in the cluster, or run a node, which must always start. */
const IGNORING_DRY_RUN = [
  'status', 'history', 'health', 'doctor', 'list', 'show', 'backup', 'verify', 'docs', 'completion', 'complete',
  'run', 'serve', 'join', 'guard', 'sync', 'handover', 'recover', 'bootstrap', 'stage-restore'
]

/** Reports whether an option takes no value. */
export function isSwitch (option: Option): boolean {
  return !option.required && !option.optional
}

/** Reports whether an option was set explicitly rather than left at its default. */
export function isOptionSet (command: Command, option: Option): boolean {
  const source = command.getOptionValueSource(option.attributeName())
  return source !== undefined && source !== 'default'
}

/**
 * Sets the switches that have a variable in `env` and are not on the command line.
 * @throws UsageError if a value is not a boolean, or two options conflict
 */
export function applySwitchVariables (command: Command, env: NodeJS.ProcessEnv): void {
  for (const option of command.options.filter(isSwitch)) {
    const name = variableName(option)
    const text = env[name]
    if (text === undefined || isOptionSet(command, option)) continue
    try {
      setSwitch(command, option, text, 'env')
    } catch (cause) {
      if (!(cause instanceof InvalidArgumentError)) throw cause
      throw new UsageError(`invalid value for ${name}: ${cause.message}`, { cause })
    }
  }
}

/**
 * Sets a switch. True has the effect of its flag, also for a flag such as `--no-fence`, and false has none.
 * @throws InvalidArgumentError if `text` is not a boolean, or the switch conflicts with another option
 */
export function setSwitch (command: Command, option: Option, text: string, source: 'env' | 'config'): void {
  const isOn = parseBoolean(text.trim()) ?? rejectValue('Expected true or false.')
  const conflict = command.options.find(other => isInEffect(command, other) && conflicts(option, other))
  if (isOn && conflict !== undefined) rejectValue(`It cannot be used with --${conflict.name()}.`)
  command.setOptionValueWithSource(option.attributeName(), isOn ? !option.negate : valueWhenOff(option), source)
}

/**
 * Lets the environment and the config file ask for a dry run of a command that has none.
 * @returns a function that throws UsageError if they have
 */
export function addDryRunRefusal (command: Command): () => void {
  const hasDryRun = command.options.some(option => option.name() === 'dry-run')
  if (hasDryRun || IGNORING_DRY_RUN.includes(command.name())) return () => undefined
  command.option('--dry-run')
  return () => {
    if (command.getOptionValue('dryRun') !== true) return
    throw new UsageError(`\`${command.name()}\` has no dry run, but the environment or the config file asks for one`,
      { hint: 'To make the change, set LOCKKEEPER_DRY_RUN=false' })
  }
}

/** commander stores `--no-x` as `x: false`, and its absence as `x: true`. */
function valueWhenOff (option: Option): true | undefined {
  return option.negate ? true : undefined
}

function isInEffect (command: Command, option: Option): boolean {
  return isOptionSet(command, option) && command.getOptionValue(option.attributeName()) !== valueWhenOff(option)
}

function conflicts (first: Option, second: Option): boolean {
  // commander's types omit this field, which `conflicts()` fills.
  const listConflicts = (option: Option): string[] => (option as Option & { conflictsWith: string[] }).conflictsWith
  return listConflicts(first).includes(second.attributeName()) || listConflicts(second).includes(first.attributeName())
}
