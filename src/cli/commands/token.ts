/** `lockkeeper token create|list|revoke` */
import { readFile } from 'node:fs/promises'
import { Command, Option } from 'commander'
import { configOption, clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { formatOutput } from '../../lib/sanitize.ts'
import type { TokenLocation } from '../../tokens/open.ts'
import type { TokenSpec, Role, TokenInfo, TokenStore } from '../../tokens/store.ts'
import { isTokenId } from '../../tokens/token.ts'
import { DEFAULT_TTL, parseTokenRequest } from '../../tokens/spec.ts'
import { UsageError } from '../../lib/errors.ts'
import { findServer, withCluster, withClusterAccess } from '../cluster.ts'
import { formatColumns } from '../output/columns.ts'
import { CommandError } from '../errors.ts'
import { WARNINGS_ONLY } from '../output/warnings.ts'

interface CreateFlags extends ClusterFlags {
  readonly role: Role
  readonly ttl: string
  readonly format?: 'join' | 'bearer'
  readonly uses?: string
  readonly node?: string
  readonly withCaKeys?: true
  readonly description?: string
}

/** The token store of this host's server, and what one needs to make a join token. */
interface TokenAccess {
  readonly tokens: TokenStore
  /** What to look at when the store does not answer. */
  readonly hint: string
  /** Where joiners reach the server, and the CA that they check it against; undefined when nobody has said. */
  readonly url: string | undefined
  readonly caFile: string | undefined
}

export function tokenCommand (): Command {
  const command = new Command('token').summary('create, list and revoke tokens')
    .description('Tokens are stored in the server\'s etcd, hashed. ' +
      'Run these commands on the host of a server: they find its etcd by themselves.')
  for (const child of [createCommand(), listCommand(), revokeCommand()]) {
    for (const option of [configOption(), ...clusterOptions()]) child.addOption(option)
    command.addCommand(child)
  }
  return command
}

function createCommand (): Command {
  return new Command('create').summary('create a token and print it')
    .description('Creates a token and prints nothing else. It is shown only once.')
    .addOption(new Option('--role <role>', 'controller tokens join, viewer tokens read, admin tokens make changes')
      .choices(['controller', 'viewer', 'admin']).default('controller'))
    .option('--ttl <duration>', 'lifetime, such as 30m or 12h; 0 means it never expires', DEFAULT_TTL)
    .addOption(new Option('--format <format>', 'join: for `lockkeeper join` and `k0s controller`; ' +
    'bearer: id.secret for the Authorization header ' +
    '(default: join for controllers, else bearer)')
      .choices(['join', 'bearer']))
    .option('--uses <n>', 'how many members may join with it (default: any number)')
    .option('--node <name>', 'the only node that may use it (default: any)')
    .option('--with-ca-keys', 'also hand out the keys of the CAs: for k0s controllers, ' +
    'and for the host of another server; an admin\'s token can then create such tokens')
    .option('--description <text>', 'shown by `token list`')
    .addHelpText('after', `
Examples:
  lockkeeper token create                        for controllers, for an hour
  lockkeeper token create --node m2 --uses 1     for this node, once
  lockkeeper token create --role viewer          for curl -H "Authorization: Bearer …"
`)
    .action(async (flags: CreateFlags) => {
      const wanted = newToken(flags)
      const format = flags.format ?? (flags.role === 'controller' ? 'join' : 'bearer')
      if (format === 'join' && flags.role !== 'controller') {
        throw new UsageError(`--format: only controllers use join tokens; for ${flags.role} use --format bearer`)
      }
      await withTokens(flags, async access => {
        process.stdout.write(`${await create(access, wanted, format)}\n`)
      })
    })
}

async function create (access: TokenAccess, wanted: TokenSpec, format: 'join' | 'bearer'): Promise<string> {
  const { tokens, url, caFile, hint } = access
  if (format === 'join' && (url === undefined || caFile === undefined)) {
    throw new CommandError('a join token contains the server\'s URL, but no server has run with this data directory: ' +
      'start one, or give its --data-dir')
  }
  const ca = caFile === undefined ? '' : await readFile(caFile, 'utf8')
  const made = await tokens.create(wanted)
  if (!made.ok) throw new CommandError(`the token could not be created: ${made.message}${hint}`)
  if (format === 'bearer') return made.token
  const { encodeJoinToken } = await import('../../tokens/join-token.ts')
  return encodeJoinToken({ server: url ?? '', ca, bearer: made.token })
}

function listCommand (): Command {
  return new Command('list').summary('list the tokens, without their secrets')
    .option('--json', 'as JSON')
    .action(async (flags: ClusterFlags & { readonly json?: true }) => withTokens(flags, async ({ tokens, hint }) => {
      const found = await tokens.list()
      if (!found.ok) throw new CommandError(`the tokens could not be read: ${found.message}${hint}`)
      process.stdout.write(`${formatOutput(found.tokens, flags.json === true, table)}\n`)
    }))
}

function revokeCommand (): Command {
  return new Command('revoke').argument('<id...>')
    .summary('revoke tokens by ID; joiners that have not started are removed')
    .action(async (ids: readonly string[], flags: ClusterFlags) => withTokens(flags, async ({ tokens, hint }) => {
      const { cancelJoins } = await import('../../admission/removal.ts')
      // Somebody may paste the whole token, or the name of its Secret. The secret must not be repeated.
      for (const id of ids.map(given => given.replace(/^bootstrap-token-/, '').split('.')[0] ?? '')) {
        if (!isTokenId(id)) throw new UsageError(`${id} is not a token ID; see \`lockkeeper token list\``)
        const revoked = await tokens.revoke(id)
        if (!revoked.ok) throw new CommandError(`token ${id} could not be revoked: ${revoked.message}${hint}`)
        process.stdout.write(revoked.existed ? `token ${id} revoked\n` : `there is no token ${id}\n`)
        await withCluster(flags, async cluster => cancelJoins({ ...cluster, replicaId: 'command line' }, id)).catch(() => {
          // Tokens in Kubernetes can be revoked from anywhere, also where etcd cannot be reached.
          process.stderr.write('joiners that it let in and that never start are removed after --start-timeout\n')
        })
      }
    }))
}

/** Finds the tokens where this host's server keeps them. */
export async function withTokens (flags: ClusterFlags, work: (access: TokenAccess) => Promise<void>): Promise<void> {
  const server = await findServer(flags)
  const [{ openTokenStore }, { systemClock }] =
    await Promise.all([import('../../tokens/open.ts'), import('../../lib/clock.ts')])

  async function workIn (location: TokenLocation, hint: string): Promise<void> {
    const tokens = openTokenStore(location, systemClock, WARNINGS_ONLY)
    try {
      await work({ tokens, hint, url: flags.externalUrl ?? server?.url, caFile: server?.caFile })
    } finally {
      tokens.close()
    }
  }
  const kubeconfig = flags.kubeconfig ?? (flags.etcdEndpoints === undefined ? server?.kubeconfig : undefined)
  if (kubeconfig !== undefined) return workIn({ kubeconfig }, '')
  const hint = '. The server must run, and its etcd must have a quorum'
  const caKey = await readFile(server?.caKeyFile ?? '', 'utf8').catch(() => undefined)
  return withClusterAccess(flags, async ({ deps: { store } }) => workIn({ store, caKey }, hint))
}

function newToken ({ uses, withCaKeys: caKeys, ...wanted }: CreateFlags): TokenSpec {
  const count = /^\d+$/.test(uses ?? '') ? Number(uses) : NaN
  const read = parseTokenRequest({ ...wanted, caKeys: caKeys === true, ...uses === undefined ? {} : { uses: count } })
  if ('field' in read) throw new UsageError(`--${read.field}: ${read.message}`)
  return read
}

function table (tokens: readonly TokenInfo[]): string {
  if (tokens.length === 0) return 'There are no tokens. Create one with `lockkeeper token create`.'
  const rows = tokens.map(({ id, role, expiresAt, uses, used, node, caKeys, description }) => {
    const count = uses === undefined ? 'any' : `${used ?? 0} of ${uses}`
    return [id, role, expiresAt ?? 'never', count, node ?? 'any', caKeys ? 'yes' : 'no', description ?? '']
  })
  return formatColumns([['ID', 'ROLE', 'EXPIRES', 'USES', 'NODE', 'CA KEYS', 'DESCRIPTION'], ...rows])
}
