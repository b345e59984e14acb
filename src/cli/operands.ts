/** Reads what the commands for a member take besides options: the join token and the etcd flags. */
import { stat } from 'node:fs/promises'
import { Command } from 'commander'
import { decodeJoinToken } from '../api/tokens/join-token.ts'
import type { JoinToken } from '../api/tokens/join-token.ts'
import type { JoinFlags } from '../config/options.ts'
import { readOptionFile } from '../etcd/client/credentials.ts'
import { MemberUsageError } from '../member/errors.ts'
import { readSecret } from './stdin.ts'

/** Precedes a token that was saved as a line for a shell, PowerShell or an environment file. */
const ASSIGNMENT = /^(?:export +|set +|\$env:)?LOCKKEEPER_TOKEN *=/

export interface Operands {
  readonly argument: string | undefined
  readonly etcdFlags: readonly string[]
}

/**
 * Splits the positional arguments into the declared one, if any, and the etcd flags, which follow the config file's.
 * @throws MemberUsageError if more arguments precede `--` than the command has declared
 */
export function parseOperands (command: Command, { hint = 'Put etcd flags after --' } = {}): Operands {
  const etcdFlags = listTrailingArgs()
  const given = command.args.slice(0, command.args.length - etcdFlags.length)
  const name = command.registeredArguments[0]?.name()
  if (given.length > command.registeredArguments.length) {
    const code = name === 'token' ? 'MultipleTokens' : 'InvalidUsage'
    const expected = name === undefined ? 'none' : `one ${name}`
    throw new MemberUsageError(code, `too many arguments: expected ${expected}`, { hint })
  }
  return { argument: given[0], etcdFlags: [...command.opts<JoinFlags>().etcdFlags ?? [], ...etcdFlags] }
}

/** Returns the arguments that follow `--`. */
export function listTrailingArgs (): string[] {
  const separatorIndex = process.argv.indexOf('--')
  return separatorIndex === -1 ? [] : process.argv.slice(separatorIndex + 1)
}

/**
 * Reads the join token from the argument, the token file, stdin or LOCKKEEPER_TOKEN.
 * @param localMembers the existing members to suggest restarting if there is no token
 * @throws UsageError unless exactly one source is set and holds a valid token
 */
export async function readJoinToken (
  argument: string | undefined, file: string | undefined, signal: AbortSignal, localMembers: readonly string[] = []
): Promise<JoinToken> {
  const [source, ...excess] = [argument, file, process.env['LOCKKEEPER_TOKEN']].filter(value => value !== undefined)
  if (excess.length > 0) {
    throw new MemberUsageError('MultipleTokens', 'more than one token was given',
      { hint: 'Use only one source: --token-file, LOCKKEEPER_TOKEN or the argument' })
  }
  if (source === undefined) {
    const restartHint = `. To restart an existing member, set --name to ${localMembers.join(' or ')}`
    throw new MemberUsageError('TokenMissing', 'a join token is required', {
      hint: 'Run `lockkeeper token create` on a node of the cluster, and pass the token with `--token-file ' +
        `-\`${localMembers.length === 0 ? '' : restartHint}`
    })
  }
  const text = file === undefined ? source : await readTokenFile(file, signal)
  const decoded = decodeJoinToken(text.trimStart().replace(ASSIGNMENT, ''))
  if (!decoded.ok) throw new MemberUsageError('TokenMalformed', decoded.message)
  return decoded.token
}

/** A join may need the token several times, but stdin or another pipe can be read only once. */
let tokenFromPipe: Promise<string> | undefined

async function readTokenFile (file: string, signal: AbortSignal): Promise<string> {
  if (file === '-') return tokenFromPipe ??= readSecret('Join token (not shown): ', signal)
  const read = async (): Promise<string> => String(await readOptionFile('--token-file', file))
  // The read reports any error.
  const isPipe = await stat(file).then(stats => stats.isFIFO(), () => false)
  return isPipe ? tokenFromPipe ??= read() : read()
}
