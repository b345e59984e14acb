import { Command, Option } from 'commander'
import { encodeJoinToken } from '../../api/tokens/join-token.ts'
import { toJoinToken } from '../../api/tokens/servers.ts'
import { DEFAULT_TTL, parseTokenRequest } from '../../api/tokens/spec.ts'
import type { TokenRequest } from '../../api/tokens/spec.ts'
import type { TokenInfo, TokenRole, TokenSpec } from '../../api/tokens/store.ts'
import { parseToken } from '../../api/tokens/token.ts'
import { describeClosedWindow, formatTime } from '../../cluster/bootstrap/election/messages.ts'
import { createPreShared, DEFAULT_BOOTSTRAP_FOR_MS } from '../../cluster/bootstrap/pre-shared.ts'
import { clusterOptions } from '../../config/options.ts'
import { duration, httpsUrl, note, path } from '../../config/parse.ts'
import { formatDuration } from '../../lib/duration.ts'
import { UsageError } from '../../lib/errors.ts'
import { readCaSource } from '../../pki/pem-option.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatColumns } from '../output/columns.ts'
import { formatDeliveries } from '../output/deliveries.ts'
import { printResult } from '../output/result.ts'
import { printWarning } from '../output/warnings.ts'
import type { TargetedFlags } from '../target.ts'
import { withTokens } from '../token-store.ts'
import type { TokenAccess } from '../token-store.ts'
import { revokeCommand } from './token-revoke.ts'

type TokenFormat = 'join' | 'bearer'

/** Covers the time from rendering the hosts' user-data to their first boot. */
const PRE_SHARED_TTL = '2h'
const MAX_BOOTSTRAP_FOR_MS = 7 * 24 * 3_600_000

/** The options that limit a new token. */
interface LimitFlags {
  readonly ttl: string
  readonly uses?: string
  readonly node?: string
  /** False with --no-ca-keys. */
  readonly caKeys: boolean
  readonly description?: string
}

interface CreateFlags extends TargetedFlags, LimitFlags {
  readonly role: TokenRole
  readonly format?: TokenFormat
  readonly withCaKeys?: true
  readonly apiCa?: string
}

interface PreSharedFlags extends LimitFlags {
  readonly pkiDir: string
  readonly externalUrl: string
  /** In milliseconds. */
  readonly bootstrapFor?: number
}

/** Creates the `lockkeeper token` command and its subcommands. */
export function tokenCommand (): Command {
  const command = new Command('token').summary('create, list and revoke tokens')
    .description('Manages tokens, which are stored in etcd with their secrets hashed. ' +
      'Except for pre-shared, run these commands on any node of a standalone cluster, or on a host that runs a server.')
  for (const subcommand of [createCommand(), listTokensCommand(), revokeCommand()]) {
    command.addCommand(withOptions(subcommand, clusterOptions()))
  }
  return command.addCommand(preSharedCommand())
}

/** Adds the options for {@link LimitFlags}. */
function addLimitOptions (command: Command, defaultTtl: string): Command {
  return command
    .option('--ttl <duration>', 'time until the token expires, such as 30m or 12h; 0 means never', defaultTtl)
    .option('--uses <n>', 'maximum number of members that can join with the token (default: unlimited)')
    .option('--node <name>', 'restrict the token to this node (default: any node)')
    .option('--no-ca-keys', 'withhold the CA keys; the member runs no join API, and a server signs its certificate')
    .option('--description <text>', 'description to show in `token list`', note)
}

function preSharedCommand (): Command {
  const command = new ActionCommand('pre-shared', { dropPrivileges: 'never' })
    .summary('create a token for a cluster that does not exist yet')
    .description('Creates a join token, and prints it to stdout. Needs neither root nor etcd. Creates the CAs in ' +
      '--pki-dir if there are none, and records the token there. Only a cluster that is created later ' +
      'accepts the token. Pass the directory to every host with --bootstrap-expect, or to one with `init` or --init.')
    .requiredOption('--pki-dir <dir>', 'directory for the CAs and the hashed tokens', path)
    .requiredOption('--external-url <url>', 'URL at which joiners will reach the join API', httpsUrl)
    .option('--bootstrap-for <duration>', 'time in which the directory may create a cluster; after it, hosts can ' +
    `only join (default: the directory's current deadline, or ${formatDuration(DEFAULT_BOOTSTRAP_FOR_MS)})`,
    duration(1_000, MAX_BOOTSTRAP_FOR_MS))
    .addHelpText('after', `
Example:
  lockkeeper token pre-shared --pki-dir pki --external-url https://etcd.example.com:9443 --ttl 0 > token
`)
  return addLimitOptions(command, PRE_SHARED_TTL).action(async (flags: PreSharedFlags) => {
    const { tryPreSharedCas } = await import('../../cluster/bootstrap/trial.ts')
    await tryPreSharedCas(flags.pkiDir)
    const token = await createPreShared(flags.pkiDir, flags.externalUrl, parseLimitFlags(flags), flags.bootstrapFor)
    process.stdout.write(`${encodeJoinToken(token)}\n`)
    process.stderr.write(`Token ID: ${parseToken(token.bearer)?.id ?? ''}\n` +
      `Deadline for creating the cluster: ${formatTime(token.window.closesAtMs)}\n`)
    if (Date.now() < token.window.closesAtMs) return
    printWarning(`${describeClosedWindow(token.window, Date.now())}. To set a new one, pass --bootstrap-for`)
  })
}

function createCommand (): Command {
  const command = new ActionCommand('create', { dropPrivileges: 'for-target' })
    .summary('create a token')
    .description('Creates a token and prints it to stdout. The token cannot be displayed again.')
    .addOption(new Option('--role <role>', 'role to grant: a controller can join, a viewer can read, ' +
    'and an admin can make changes')
      .choices(['controller', 'viewer', 'admin']).default('controller'))
    .addOption(new Option('--format <format>', '"join" for `lockkeeper join` and `k0s controller`, or "bearer" ' +
    '(id.secret) for the Authorization header (default: join for controllers, otherwise bearer)')
      .choices(['join', 'bearer']))
    .addOption(new Option('--with-ca-keys', 'grant the CA keys, which are needed to run a k0s controller or the ' +
    'join API (default for controller tokens in a standalone cluster); an admin token needs this to pass them on')
      .conflicts('caKeys'))
    .option('--api-ca <file>', 'CA that verifies --external-url, if that leads to a proxy that terminates TLS or to ' +
    'an application with the Fastify plugin; the token then has only that URL ' +
    '(default: the CA of this host\'s server)', path)
    .addHelpText('after', `
Examples:
  # Create a controller token that is valid for one hour
  lockkeeper token create

  # Create a single-use token for node m2
  lockkeeper token create --node m2 --uses 1

  # Create a read-only token, and pass it to curl on stdin
  echo "Authorization: Bearer $(lockkeeper token create --role viewer)" | curl --header @- …
`)
  return addLimitOptions(command, DEFAULT_TTL).action(async (flags: CreateFlags) => {
    // Without either option, commander sets `caKeys` to true. `with-ca-keys: false` has a source, but no value.
    const isWithheld = !flags.caKeys || command.getOptionValueSource('withCaKeys') !== undefined
    const spec = parseLimitFlags({ ...flags, caKeys: flags.withCaKeys ?? (isWithheld ? false : undefined) })
    const format = flags.format ?? (flags.role === 'controller' ? 'join' : 'bearer')
    if (format === 'join' && flags.role !== 'controller') {
      throw new UsageError('--format join requires --role controller',
        { hint: `Use --format bearer for ${flags.role} tokens` })
    }
    const application = await readApplication(flags, format)
    await withTokens(flags, async access => {
      const caKeys = spec.caKeys ?? defaultCaKeys(spec, access)
      const findServers = async () => application ?? access.findServers()
      const token = await createToken({ ...access, findServers }, { ...spec, caKeys }, format)
      process.stdout.write(`${token}\n`)
    })
  })
}

/** Returns the server that --api-ca and --external-url describe, if any. */
async function readApplication (
  { apiCa, externalUrl }: CreateFlags, format: TokenFormat
): Promise<{ readonly urls: readonly string[], readonly ca: string } | undefined> {
  if (apiCa === undefined) return undefined
  if (externalUrl === undefined) throw new UsageError('--api-ca requires --external-url')
  if (format !== 'join') throw new UsageError('--api-ca applies only to join tokens')
  return { urls: [externalUrl], ca: await readCaSource('--api-ca', { path: apiCa }) }
}

function parseLimitFlags ({ uses, ...flags }: Omit<TokenRequest, 'uses'> & Pick<LimitFlags, 'uses'>): TokenSpec {
  const useLimit = uses === undefined ? {} : { uses: /^\d+$/.test(uses) ? Number(uses) : NaN }
  const parsed = parseTokenRequest({ ...flags, ...useLimit })
  if (!('field' in parsed)) return parsed
  throw new UsageError(`--${parsed.field === 'caKeys' ? 'with-ca-keys' : parsed.field}: ${parsed.message}`)
}

/** Returns undefined to leave the default to the store. */
function defaultCaKeys ({ role }: TokenSpec, { node }: TokenAccess): boolean | undefined {
  if (role !== 'controller' || node?.standalone !== true) return undefined
  if (node.caKeyFile !== undefined) return true
  process.stderr.write('warning: this node does not have the CA keys, so the token does not grant them. ' +
    'Members that join with this token will not run the join API\n')
  return false
}

async function createToken (access: TokenAccess, spec: TokenSpec, format: TokenFormat): Promise<string> {
  const servers = format === 'join' ? await access.findServers() : undefined
  const created = await access.tokens.create(spec)
  if (!created.ok && created.isUnsupported === true) throw new UsageError(created.message)
  if (!created.ok) throw access.toError('create token', created)
  if (servers === undefined) return created.token
  return encodeJoinToken(toJoinToken(servers.urls, servers.ca, created.token))
}

function listTokensCommand (): Command {
  return new ActionCommand('list', { dropPrivileges: 'for-target' })
    .summary('list tokens, without their secrets')
    .addOption(jsonOption())
    .action(async (flags: TargetedFlags & JsonFlag) => withTokens(flags, async ({ tokens, toError }) => {
      const result = await tokens.list()
      if (!result.ok) throw toError('list tokens', result)
      printResult(result.tokens, flags, formatTokenTable)
    }))
}

function formatTokenTable (tokens: readonly TokenInfo[]): string {
  if (tokens.length === 0) return 'No tokens found. Create one with `lockkeeper token create`.'
  const rows = tokens.map(({ id, role, expiresAt, uses, used, node, caKeys, caKeyDeliveries, description }) => {
    const usage = uses === undefined ? 'unlimited' : `${used ?? 0} of ${uses}`
    const sent = formatDeliveries(caKeyDeliveries)
    return [id, role, expiresAt ?? 'never', usage, node ?? 'any', caKeys ? 'yes' : 'no', sent, description ?? '']
  })
  return formatColumns([['ID', 'ROLE', 'EXPIRES', 'USES', 'NODE', 'CA KEYS', 'KEYS SENT', 'DESCRIPTION'], ...rows])
}
