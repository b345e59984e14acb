/**
 * Finds what would keep etcd from starting before the server is asked: a member that was let in and cannot start keeps
 * everybody else out.
 */
import { once } from 'node:events'
import { constants } from 'node:fs'
import { access, readFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { parseFlags } from '../../etcd/process/flags.ts'
import { validateEtcdArgs } from '../../etcd/process/spawn.ts'
import { urlHost, listenHost } from '../../lib/net.ts'
import { validatePeerCertificate } from '../../pki/certificates.ts'
import { UsageError } from '../../lib/errors.ts'

const NOT_TO_BE_GIVEN: ReadonlyArray<readonly [RegExp, string]> = [
  [/^(name|data-dir)$/, 'give it before the --'],
  [/^initial-/, 'the joiner sets it from the server\'s answer'],
  [/^(force-new-cluster|discovery.*)$/, 'it would begin another cluster'],
  [/^config-file$/, 'etcd would ignore all other flags'],
  [/^wal-dir$/, 'the joiner needs the WAL in the data directory'],
  [/^log-outputs?$/, 'the joiner needs etcd\'s log, and passes it on to stderr']
]
/** These levels hide "the member has been permanently removed", which is a warning. */
const TOO_QUIET = /^(error|dpanic|panic|fatal)$/

/** @throws UsageError for an etcd flag that the joiner sets itself, or cannot work with */
export function checkFlags (etcdFlags: readonly string[]): void {
  for (const [name, value] of parseFlags(etcdFlags)) {
    if (name === 'log-level' && TOO_QUIET.test(value)) {
      throw new UsageError(`--log-level=${value} cannot be used here: ` +
        'the joiner needs the warnings in etcd\'s log')
    }
    const [, why] = NOT_TO_BE_GIVEN.find(([pattern]) => pattern.test(name)) ?? []
    if (why !== undefined) throw new UsageError(`--${name} cannot be used here: ${why}`)
  }
}

/**
 * @param args all flags that etcd will be started with
 * @throws UsageError
 */
export async function checkStart (binary: string, args: readonly string[]): Promise<void> {
  const complaint = validateEtcdArgs(binary, args)
  if (complaint !== undefined) throw new UsageError(`etcd does not take the flags after --: ${complaint}`)
  const flags = parseFlags(args)
  for (const [name, value] of flags) {
    if (!/-file$/.test(name) || value === '') continue
    await access(value, constants.R_OK).catch((error: unknown) => {
      throw new UsageError(`--${name}: ${error instanceof Error ? error.message : String(error)}`)
    })
  }
  const certFile = flags.get('peer-cert-file')
  const peerUrl = flags.get('initial-advertise-peer-urls')
  if (certFile !== undefined && peerUrl?.startsWith('https:') === true) {
    const text = await readFile(certFile, 'utf8')
    let why: string | undefined
    try {
      why = validatePeerCertificate(text, urlHost(peerUrl))
    } catch (error) {
      throw new UsageError(`${certFile}: ${error instanceof Error ? error.message : String(error)}`)
    }
    if (why !== undefined) {
      const remedy = 'the other members would refuse it. Give another one with --cert-dir'
      throw new UsageError(`${certFile} ${why}: ${remedy}`)
    }
  }
  for (const name of ['listen-peer-urls', 'listen-client-urls']) {
    const urls = (flags.get(name) ?? '').split(',')
    for (const url of urls.filter(each => URL.canParse(each))) await checkListen(name, url)
  }
}

async function checkListen (flag: string, url: string): Promise<void> {
  const { port, protocol } = new URL(url)
  if (!protocol.startsWith('http')) return
  const host = urlHost(url)
  const server = createServer()
  try {
    server.listen(Number(port), listenHost(host))
    await once(server, 'listening')
    await new Promise(resolve => { server.close(resolve) })
  } catch (error) {
    throw new UsageError(`etcd could not listen: ${whyNotListening(error as NodeJS.ErrnoException, flag, host, port)}`)
  }
}

function whyNotListening ({ code, message }: NodeJS.ErrnoException, flag: string, host: string, port: string): string {
  switch (code) {
    case 'EADDRINUSE': {
      const option = flag === 'listen-peer-urls' ? '--peer-url' : `--${flag} after --`
      return `port ${port} is taken by another program: stop it, or give another ${option}`
    }
    case 'EADDRNOTAVAIL':
      return `${host} is not an address of this host; ` +
        `if it leads here through NAT or a proxy, also give --${flag} after --`
    default:
      return message
  }
}
