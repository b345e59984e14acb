import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { Option } from 'commander'
import type { Command } from 'commander'
import { CLIENT_NAME, recordClient } from '../../api/status/client-certificates/records.ts'
import type { ClientRecord } from '../../api/status/client-certificates/rules.ts'
import { chooseClientTrust } from '../../cluster/rotation/clients.ts'
import type { ClientTrust } from '../../cluster/rotation/clients.ts'
import { clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { etcdEndpoint, listOf, path, rejectValue } from '../../config/parse.ts'
import { certificateTtl } from '../../config/settings.ts'
import { formatDuration, formatExpiry } from '../../lib/duration.ts'
import { errorMessage, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { readBundleEndpoints, writeClientBundle } from '../../member/certificates/client-bundle.ts'
import type { ClientBundle, ClientBundleSpec } from '../../member/certificates/client-bundle.ts'
import { checkEndpointNames, listClientUrls } from '../../member/certificates/endpoints.ts'
import { readNodeTrust } from '../../member/state/certificates.ts'
import { validateCa } from '../../pki/authority.ts'
import { fingerprint } from '../../pki/certificates.ts'
import { certificatesOnly } from '../../pki/pem.ts'
import { selectIssuer } from '../../pki/trust/trust.ts'
import { DEFAULT_CERT_TTL_MS } from '../../pki/validity.ts'
import { withClusterAccess } from '../cluster.ts'
import type { ClusterAccess } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { printResult } from '../output/result.ts'
import { printWarning } from '../output/warnings.ts'
import { resolveTarget } from '../target.ts'
import type { Target } from '../target.ts'

interface IssueFlags extends ClusterFlags, JsonFlag {
  readonly out: string
  /** In milliseconds. */
  readonly ttl: number
  readonly commonName: boolean
  readonly endpoints?: readonly string[]
}

/** Creates the `cert issue` subcommand. */
export function issueCommand (): Command {
  const command = new ActionCommand('issue', { dropPrivileges: 'in-action' })
    .summary('issue a certificate for an etcd client')
    .description('Writes ca.crt, client.crt, client.key and etcdctl.env to a directory, as the owner of that ' +
      'directory. To renew the certificate, run the same command again. Unless etcd\'s ' +
      'authentication is enabled, the certificate grants full access to the cluster. Only `rotate-ca` revokes it.')
    .argument('<name>', 'the client\'s name, which becomes the common name and etcd\'s user name')
    .requiredOption('--out <dir>', 'directory to write the files to', path)
    .option('--endpoints <urls>', 'comma-separated URLs at which the client reaches etcd, for etcdctl.env and the ' +
    'printed flags (default: those last given for this directory, or else the voters\')', listOf(parseTlsEndpoint))
    .addOption(new Option('--ttl <duration>', 'lifetime of the certificate')
      .argParser(certificateTtl).default(DEFAULT_CERT_TTL_MS, formatDuration(DEFAULT_CERT_TTL_MS)))
    .option('--no-common-name', 'for a client that sends a password through etcd\'s JSON gateway, as Patroni does')
    .addOption(jsonOption())
    .addHelpText('after', `
Examples:
  lockkeeper cert issue admin --out /root/etcd && . /root/etcd/etcdctl.env && etcdctl member list
  lockkeeper cert issue kube-apiserver --out /etc/kubernetes/etcd-client --endpoints https://etcd.example.com:2379
  install -d -o postgres -m 700 /etc/patroni/etcd &&
    lockkeeper cert issue patroni --no-common-name --out /etc/patroni/etcd
`)
  return withOptions(command, clusterOptions()).action(issue)
}

function parseTlsEndpoint (text: string): string {
  const url = etcdEndpoint(text)
  if (!url.startsWith('https:')) return rejectValue(`Expected an https URL, but got ${text}.`)
  // OpenSSL matches a leading dot with any subdomain.
  return urlHost(url).startsWith('.') ? rejectValue(`The host name in ${text} is incomplete.`) : url
}

async function issue (name: string, flags: IssueFlags): Promise<void> {
  if (!CLIENT_NAME.test(name)) {
    throw new UsageError('invalid name: use 1 to 64 letters, digits or any of _.:@-, and no leading hyphen')
  }
  const { out: directory } = flags
  const request = { name, hasCommonName: flags.commonName, ttlMs: flags.ttl }
  // A user who controls the output directory could plant links in it, and redirect root's writes to any file.
  const asDirectoryOwner = async <T>(work: () => Promise<T>): Promise<T> => withOwnerOf(join(directory, '.probe'), work)
  const previous = existsSync(directory)
    ? await asDirectoryOwner(async () => readBundleEndpoints(directory))
    : { urls: [], areExplicit: false }
  const endpoints = flags.endpoints ?? (previous.areExplicit ? previous.urls : undefined)
  const target = await resolveTarget(flags, { keepsRoot: true })
  const cluster = await withAccessAsNode(target, async access =>
    ({ ...await readIssuer(access), endpoints: await chooseEndpoints(access, endpoints, previous.urls) }))
  const spec = { ...cluster, ...request, hasExplicitEndpoints: endpoints !== undefined }
  const bundle = await asDirectoryOwner(async () => writeClientBundle(directory, spec))
  // The record follows the files, because it clears the warning about the previous certificate.
  const validity = { issuedAtMs: Date.now(), expiresAtMs: Date.parse(bundle.expiresAt) }
  const ca = fingerprint(cluster.oldCa ?? cluster.ca.cert)
  const recorded = await tryRecord(target, { ...request, ...validity, host: hostname(), directory, endpoints, ca })
  printResult({ ...bundle, recorded }, flags, formatBundle)
}

/** Connects to etcd as the user who controls this node's state, and becomes root again afterward. */
async function withAccessAsNode<T> (target: Target, action: (access: ClusterAccess) => Promise<T>): Promise<T> {
  return target.asOwner(async () => withClusterAccess(target, action))
}

async function readIssuer (access: ClusterAccess): Promise<Pick<ClientBundleSpec, 'ca'> & ClientTrust> {
  if (access.credentials.ca === undefined) {
    throw new LockkeeperError('cannot issue a certificate: this cluster serves clients without TLS')
  }
  const ca = selectIssuer(await readNodeTrust(access.node), 'application')
  if (ca === undefined) {
    throw new LockkeeperError('cannot issue a certificate: this host does not have the etcd CA key of this cluster',
      { hint: 'Run this command on a node that has it' })
  }
  const error = validateCa(ca.cert, ['client'])
  if (error !== undefined) throw new LockkeeperError(`cannot issue a certificate: ${error}`)
  const trusted = certificatesOnly(access.credentials.ca.toString())
  const trust = await chooseClientTrust(access.node?.memberDir, access.connection, trusted)
  if (trust.oldCa !== undefined) {
    printWarning('ca.crt also has the old CA, because some members are not known to have taken part in the rotation. ' +
      'Run this command again once they have')
  }
  return { ca, ...trust }
}

/** Returns the requested endpoints once they have been checked, or else the voters' client URLs. */
async function chooseEndpoints (
  access: ClusterAccess, requested: readonly string[] | undefined, previous: readonly string[]
): Promise<readonly string[]> {
  const list = await access.deps.membership.readLocal({ timeoutMs: COMMAND_TIMEOUT_MS })
  const voters = list.ok ? list.value.members.filter(({ isLearner }) => !isLearner) : []
  if (requested !== undefined) {
    const warnings = await checkEndpointNames(requested, previous, voters, access.credentials)
    for (const warning of warnings) printWarning(warning)
    return requested
  }
  const advertised = listClientUrls(voters)
  // The members may serve only a Unix socket.
  if (list.ok) return advertised.length > 0 ? advertised : access.endpoints
  if (previous.length > 0) {
    printWarning('etcd is not responding, so etcdctl.env keeps its endpoints')
    return previous
  }
  printWarning('etcd is not responding, so etcdctl.env lists only this host\'s endpoint')
  return access.endpoints
}

/** Records the certificate, and reports whether etcd has confirmed that. Any failure is only a warning. */
async function tryRecord (target: Target, record: ClientRecord): Promise<boolean> {
  const result = await withAccessAsNode(target, async ({ deps }) => recordClient(deps.store, record))
    .catch((error: unknown) => ({ ok: false, message: errorMessage(error) } as const))
  if (!result.ok) {
    printWarning(`cannot record the certificate in etcd: ${result.message}. The certificate works, but you may get ` +
      'no warning before it expires. Fix the cause, and run this command again')
  } else if (result.wasMalformed) {
    printWarning('the other clients\' records were malformed, and are lost. See "Missing records" in docs/clients.md')
  }
  return result.ok
}

function formatBundle ({ name, expiresAt, endpoints, ca, cert, key, env, hasCaChanged }: ClientBundle): string {
  const restartNote = hasCaChanged ? '\nca.crt has changed, so restart the client once it has these files.' : ''
  return `Issued a certificate for ${name}. It expires on ${formatExpiry(expiresAt)}, and is not renewed automatically.
For renewal, and for endpoints that outlive the members, see docs/clients.md.${restartNote}

For etcdctl:
  . ${quoteShellArg(env)}

For kube-apiserver:
  --etcd-servers=${endpoints.join(',')}
  --etcd-cafile=${quoteShellArg(ca)}
  --etcd-certfile=${quoteShellArg(cert)}
  --etcd-keyfile=${quoteShellArg(key)}`
}
