import { isIP } from 'node:net'
import { defaultDataDir } from '../../config/options.ts'
import type { ServeFlags } from '../../config/options.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { formatUrl, isLoopback, urlHost } from '../../lib/net.ts'
import { listAlternativeAddresses } from '../../lib/own-addresses.ts'
import { commandName } from '../../lib/program.ts'
import { quoteShellArg, sanitize } from '../../lib/sanitize.ts'
import { VERSION } from '../../lib/version.ts'
import type { RunningServer } from '../../server/start.ts'

type ServerCommand = 'serve' | 'run'

/** Returns the server's addresses, and the next step for adding a member. On a terminal, this may create a token. */
export async function buildBanner (server: RunningServer, flags: ServeFlags, command: ServerCommand): Promise<string> {
  const { url, caFile, etcdEndpoints, etcdFinding } = server
  const instructions = etcdFinding === undefined
    ? await buildJoinInstructions(server, flags, command)
    : `Members cannot join yet. ${sanitize(etcdFinding.message)}\n${etcdFinding.remediation}`
  return `
Lockkeeper ${VERSION} admits controllers to etcd, one at a time.

  API    ${url}  (CA: ${caFile})
  etcd   ${etcdEndpoints.join(', ')}
  data   ${flags.dataDir}

${formatNpxWarning(instructions)}${instructions}
${process.stdout.isTTY ? '\nPress Ctrl-C to stop the server. Its data is preserved.\n' : ''}
`
}

/** npx asks before it installs a package, but not if its input is a pipe. */
function formatNpxWarning (instructions: string): string {
  if (!instructions.includes('npx lockkeeper')) return ''
  const packageDir = process.env['npm_config_local_prefix'] ?? process.cwd()
  return `Run npx only in this directory: ${sanitize(packageDir)}\n` +
    'Elsewhere, it would install whatever package is named lockkeeper.\n\n'
}

async function buildJoinInstructions (
  server: RunningServer, flags: ServeFlags, command: ServerCommand
): Promise<string> {
  const { dataDir, k0s } = flags
  const { url, hasEtcdCaKey, etcdUsesTls, createJoinToken } = server
  if (k0s !== undefined) return 'To add a controller, create a token as usual:\n\n  k0s token create --role controller'
  const isDefaultDir = dataDir === (process.env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(process.env))
  const lockkeeper = commandName()
  const tokenCommand = `${lockkeeper} token create${isDefaultDir ? '' : ` --data-dir ${quoteShellArg(dataDir)}`}`
  if (!hasEtcdCaKey) {
    const nextStep = `To add a member, first create a join token:\n\n  ${tokenCommand}`
    if (!etcdUsesTls) return nextStep
    return 'This server does not have the etcd CA key (see --pki-dir), so each joiner must provide its ' +
      `certificates with --cert-dir. ${nextStep}`
  }
  if (isLoopback(urlHost(url))) {
    return 'To add a member, run the following in another terminal:\n\n' +
      `  ${tokenCommand} | ${lockkeeper} join --token-file -`
  }
  const networkHint = 'All hosts must be able to reach each other on port 2380, and this host on port ' +
    `${new URL(url).port || 443}.${formatAddressHint(flags, urlHost(url), command)}`
  // Print a token only to a terminal. Other users may be able to read a service's journal.
  const created = process.stdout.isTTY ? await createJoinToken() : undefined
  const source = created?.ok === true
    ? `this token, which expires in one hour:\n\n  ${created.token}`
    : `a token from:\n\n  ${tokenCommand}`
  const joinCommand = `lockkeeper ${command === 'run' ? 'run' : 'join'} --token-file -`
  return `To add members, run \`${joinCommand}\` on each host, and paste ${source}\n\n${networkHint}`
}

/**
 * Suggests another address to advertise if the host has several. The automatic choice can be wrong: under Vagrant,
 * for example, every host has the same first address.
 */
function formatAddressHint (
  { listen, externalUrl, memberDir }: ServeFlags, advertised: string, command: ServerCommand
): string {
  const alternative = listAlternativeAddresses()
    .find(address => address !== advertised && isIP(address) === isIP(advertised))
  if ((listen.host ?? externalUrl ?? memberDir) !== undefined || alternative === undefined) return ''
  // A node's server follows the address of its member.
  const option = command === 'run'
    ? `--peer-url ${formatUrl('https', alternative, PEER_PORT)}`
    : `--listen ${alternative}:${listen.port}`
  return ` This host advertises ${advertised}. If other hosts cannot reach that address, restart the server ` +
    `with a different one, such as ${option}.`
}
