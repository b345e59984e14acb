import { join } from 'node:path'
import { Command, Option } from 'commander'
import { clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { path } from '../../config/parse.ts'
import { certificateTtl } from '../../config/settings.ts'
import { formatDuration, formatExpiry } from '../../lib/duration.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { isLoopback, toTlsUrls, urlHost } from '../../lib/net.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { writeClientBundle } from '../../member/certificates/client-bundle.ts'
import type { ClientBundle, ClientBundleSpec } from '../../member/certificates/client-bundle.ts'
import { validateCa } from '../../pki/authority.ts'
import { readPair } from '../../pki/files.ts'
import { certificatesOnly } from '../../pki/pem.ts'
import { DEFAULT_CERT_TTL_MS } from '../../pki/validity.ts'
import { withClusterAccess } from '../cluster.ts'
import type { ClusterAccess } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { printResult } from '../output/result.ts'
import { findStateFile, skipUnusedDataDir } from '../state-owner.ts'
import { renewCaCommand } from './renew-ca.ts'

/** RFC 5280 limits a common name to 64 characters. */
const CLIENT_NAME = /^[\w.:@-]{1,64}$/

interface IssueFlags extends ClusterFlags, JsonFlag {
  readonly out: string
  /** In milliseconds. */
  readonly ttl: number
  readonly commonName: boolean
}

/** Creates the `lockkeeper cert` command and its subcommands. */
export function certCommand (): Command {
  const issue = new ActionCommand('issue', { dropPrivileges: 'in-action' })
    .summary('issue a certificate for an etcd client')
    .description('Writes ca.crt, client.crt, client.key and etcdctl.env to a directory. Run it again to renew the ' +
      'certificate. Unless etcd\'s authentication is enabled, the certificate grants full access to the cluster, and ' +
      'it cannot be revoked.')
    .argument('<name>', 'the client\'s name, which becomes the common name and etcd\'s user name')
    .requiredOption('--out <dir>', 'directory to write the files to', path)
    .addOption(new Option('--ttl <duration>', 'lifetime of the certificate')
      .argParser(certificateTtl).default(DEFAULT_CERT_TTL_MS, formatDuration(DEFAULT_CERT_TTL_MS)))
    .option('--no-common-name', 'for a client that sends a password through etcd\'s JSON gateway, as Patroni does')
    .addOption(jsonOption())
    .addHelpText('after', `
Examples:
  lockkeeper cert issue admin --out /root/etcd && . /root/etcd/etcdctl.env && etcdctl member list
  lockkeeper cert issue kube-apiserver --out /etc/kubernetes/etcd-client
  lockkeeper cert issue patroni --no-common-name --out /etc/patroni/etcd
`)
    .action(async (name: string, flags: IssueFlags) => {
      if (!CLIENT_NAME.test(name)) throw new UsageError('invalid name: use 1 to 64 letters, digits or any of _.:@-')
      const dataDir = skipUnusedDataDir(flags.dataDir)
      const issuer = await withOwnerOf(findStateFile(dataDir), async () =>
        withClusterAccess({ ...flags, dataDir }, readIssuer))
      // A user who controls the output directory could plant links in it, and redirect root's writes to any file.
      const bundle = await withOwnerOf(join(flags.out, '.probe'), async () =>
        writeClientBundle(flags.out, { ...issuer, name, hasCommonName: flags.commonName, ttlMs: flags.ttl }))
      printResult(bundle, flags, formatBundle)
    })
  return new Command('cert').summary('issue client certificates, and renew the CAs')
    .addCommand(withOptions(issue, clusterOptions()))
    .addCommand(renewCaCommand())
}

async function readIssuer (access: ClusterAccess): Promise<Pick<ClientBundleSpec, 'ca' | 'trustBundle' | 'endpoints'>> {
  const { etcdCaFile: cert, caKeyFile: key } = access.node ?? {}
  if (access.credentials.ca === undefined) {
    throw new LockkeeperError('cannot issue a certificate: this cluster serves clients without TLS')
  }
  const ca = cert === undefined || key === undefined ? undefined : await readPair({ cert, key })
  if (ca === undefined) {
    throw new LockkeeperError('cannot issue a certificate: this host does not have the etcd CA key. ' +
      'Run this command on a node that has it')
  }
  const error = validateCa(ca.cert, ['client'])
  if (error !== undefined) throw new LockkeeperError(`cannot issue a certificate: ${error}`)
  return { ca, trustBundle: certificatesOnly(access.credentials.ca.toString()), endpoints: await listEndpoints(access) }
}

/** Lists the voters' client URLs. Loopback URLs are included only if there are no others. */
async function listEndpoints ({ deps, endpoints: localEndpoints }: ClusterAccess): Promise<readonly string[]> {
  const list = await deps.membership.readLocal({ timeoutMs: COMMAND_TIMEOUT_MS })
  if (!list.ok) {
    process.stderr.write('warning: etcd is not responding, so etcdctl.env lists only this host\'s endpoint\n')
    return localEndpoints
  }
  const urls = list.value.members.filter(({ isLearner }) => !isLearner)
    .flatMap(({ clientUrls }) => toTlsUrls(clientUrls))
    .filter(url => URL.canParse(url))
  const remoteUrls = urls.filter(url => !isLoopback(urlHost(url)))
  return [...new Set(remoteUrls.length > 0 ? remoteUrls : urls)].sort()
}

function formatBundle ({ name, expiresAt, endpoints, ca, cert, key, env }: ClientBundle): string {
  return `Issued a certificate for ${name}. It expires on ${formatExpiry(expiresAt)}, and is not renewed automatically.

For etcdctl:
  . ${env}

For kube-apiserver:
  --etcd-servers=${endpoints.join(',')}
  --etcd-cafile=${ca}
  --etcd-certfile=${cert}
  --etcd-keyfile=${key}`
}
