/** `lockkeeper install server|member` and `lockkeeper uninstall server|member` */
import { existsSync } from 'node:fs'
import { Command } from 'commander'
import type { Option } from 'commander'
import { joinOptions, serveOptions } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { serverFilePath } from '../../server/state-file.ts'
import { requireSystemd } from '../../install/systemd.ts'
import { UsageError } from '../../lib/errors.ts'
import { CommandError } from '../errors.ts'
import { confirm } from '../confirm.ts'
import { parseOperands, readToken } from './join.ts'
import { leave } from './leave.ts'

/** What the units say themselves, and what is of no use in a service. */
const NOT_FOR_SERVICES = ['data-dir', 'log-format', 'timeout', 'etcd-env-file', 'check', 'json']
const DEFAULTS = ['--defaults', 'forget the options of the service that is there'] as const
const SERVER_DIR = '/var/lib/lockkeeper'
const MEMBER_DIR = '/var/lib/etcd'

/** As `lockkeeper leave` by itself. */
const LEAVE_WITHIN_MS = 60_000

function tell (line: string): void {
  process.stdout.write(`${sanitize(line)}\n`)
}

export function installCommand (): Command {
  return new Command('install')
    .summary('run the server, or a member, as a service of this host')
    .addCommand(installServer())
    .addCommand(installMember())
}

function installServer (): Command {
  const command = new Command('server')
    .summary('install the join API')
    .description('Copies Lockkeeper to /usr/local/bin, and has systemd run `lockkeeper serve` with these options, ' +
      'now and at each boot. Data is kept in /var/lib/lockkeeper. With --k0s, it ' +
      'also restarts k0s without its own join API. To change the options, run it again with all of them; ' +
      'without any, only the program is replaced.')
    .option(...DEFAULTS)
    .addHelpText('after', `
Examples:
  lockkeeper install server
  lockkeeper install server --k0s
`)
  const options = serveOptions()
  const listen = options.find(option => option.name() === 'listen')
  listen?.default(listen.defaultValue, ':9443')
  const given = addServiceOptions(command, options)
  return command.action(async ({ defaults }: { readonly defaults?: true }) => {
    const { install } = await import('../../install/install.ts')
    const { quoteCommandLine } = await import('../../install/units.ts')
    await install({ role: 'server', options: quoteCommandLine(given()), keepsOptions: defaults !== true }, tell)
  })
}

function installMember (): Command {
  const command = new Command('member')
    .summary('install an etcd that joins a cluster')
    .description('Copies Lockkeeper to /usr/local/bin, and has systemd run etcd as a member of an existing cluster, ' +
      'now and at each boot. Lockkeeper asks the server to let it in, and looks after each start. Data is kept in ' +
      `${MEMBER_DIR}. To change the options, run it again with all of them; ` +
      'without any, only the program is replaced.')
    .option(...DEFAULTS)
    .argument('[token]', 'output of `lockkeeper token create`; or use --token-file or LOCKKEEPER_TOKEN')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper install member TOKEN
  lockkeeper install member --token-file token --peer-url https://10.0.0.2:2380
`)
  const given = addServiceOptions(command, joinOptions())
  return command.action(async (_token: unknown, { tokenFile, defaults }: JoinFlags & { defaults?: true }) => {
    process.title = 'lockkeeper install'
    requireSystemd()
    const { install, TOKEN_FILE } = await import('../../install/install.ts')
    const { quoteCommandLine } = await import('../../install/units.ts')
    const { encodeJoinToken } = await import('../../tokens/join-token.ts')
    const { tokenArgument: argument, etcdFlags } = parseOperands(command)
    const options = given().filter(option => !option.startsWith('--token-file='))
    if (etcdFlags.length > 0) options.push('--', ...etcdFlags)
    const isGiven = (argument ?? tokenFile ?? process.env['LOCKKEEPER_TOKEN']) !== undefined
    const needsToken = isGiven || (!existsSync(TOKEN_FILE) && !await hasMember())
    const token = needsToken ? encodeJoinToken(await readToken(argument, tokenFile)) : undefined
    await install({ role: 'member', options: quoteCommandLine(options), keepsOptions: defaults !== true, token }, tell)
  })
}

/** Whether the cluster knows the member of this host. */
async function hasMember (): Promise<boolean> {
  const { memberFilePath, readMemberFile } = await import('../../member/state-file.ts')
  const member = await withOwnerOf(memberFilePath(MEMBER_DIR), async () => readMemberFile(MEMBER_DIR))
  return member?.phase === 'started' || member?.phase === 'joined'
}

async function leaveAsOwner (): Promise<void> {
  const { memberFilePath } = await import('../../member/state-file.ts')
  await withOwnerOf(memberFilePath(MEMBER_DIR), async () => leave({ dataDir: MEMBER_DIR, timeout: LEAVE_WITHIN_MS }))
}

export function uninstallCommand (): Command {
  return new Command('uninstall')
    .summary('take the service away again')
    .addCommand(new Command('server')
      .summary('remove the join API')
      .description('Stops the server and removes its service. Its data stays. On a k0s controller, it restarts k0s ' +
        'with its own join API.')
      .option('-y, --yes', 'do not ask for confirmation')
      .action(async ({ yes }: { readonly yes?: true }) => {
        const { readInstalled, uninstall } = await import('../../install/install.ts')
        if (await readInstalled('server') === undefined) throw new UsageError('no server is installed on this host')
        const { hasEmbeddedCluster } = await import('../../etcd/process/identity.ts')
        const runsMember = await withOwnerOf(serverFilePath(SERVER_DIR), async () => hasEmbeddedCluster(SERVER_DIR))
          .catch(() => true) // Unreadable state must not prevent the removal, so ask.
        if (runsMember) await confirm('Its own etcd member stops as well. Go on?', yes === true)
        await uninstall('server', tell)
      }))
    .addCommand(new Command('member')
      .summary('take the member out of its cluster, and remove it')
      .description('Takes the member out of its cluster, if the others keep the quorum, and removes its service. ' +
        'Its data stays. To stop it only for a while, use `systemctl stop etcd`.')
      .option('--force', 'remove it even if it cannot leave the cluster')
      .action(async ({ force }: { readonly force?: true }) => {
        const { readInstalled, uninstall } = await import('../../install/install.ts')
        if (await readInstalled('member') === undefined) throw new UsageError('no member is installed on this host')
        if (force !== true && await hasMember()) {
          await leaveAsOwner().catch((error: unknown) => {
            if (!(error instanceof CommandError)) throw error
            throw new CommandError(`${error.message}. To remove only what is on this host, use --force; the cluster ` +
              'goes on counting the member until you remove it there (`lockkeeper member remove`)', error.exitCode)
          })
        }
        await uninstall('member', tell)
      }))
}

/**
 * Adds the options that a service can have.
 * @returns those that are given, as flags, once the command line has been read
 */
function addServiceOptions (command: Command, options: readonly Option[]): () => string[] {
  const given: string[] = []
  for (const option of options.filter(each => !NOT_FOR_SERVICES.includes(each.name()))) {
    command.addOption(option)
    const parse = option.parseArg as ((text: string) => unknown) | undefined
    command.on(`option:${option.name()}`, (text: string | null) => {
      // A path that counts from the working directory leads nowhere in a service.
      const parsed = text === null ? undefined : parse?.(text)
      const value = typeof parsed === 'string' ? parsed : text
      given.push(value === null ? `--${option.name()}` : `--${option.name()}=${value}`)
    })
  }
  return () => {
    // It would count now, and not at the next boot.
    const variable = options.find(({ envVar = '' }) => process.env[envVar] !== undefined)?.envVar
    if (variable === undefined) return given
    throw new UsageError(`${variable} is set, but a service does not see it: unset it, and give the option as a flag`)
  }
}
