/** Local preflight checks: etcd's flags, the files that they refer to, and the listen ports. */
import { constants } from 'node:fs'
import { access, readFile } from 'node:fs/promises'
import { listFlagFiles } from '../../etcd/flags.ts'
import type { EtcdFlags } from '../../etcd/flags.ts'
import { errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { bindBriefly, listenHost, urlHost, urlPort } from '../../lib/net.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { validatePeerCertificate } from '../../pki/certificates.ts'
import { MemberUsageError } from '../errors.ts'
import { renderArgs, renderFlags, toPeerClientTls } from './config.ts'
import type { MemberConfig } from './config.ts'
import { validateEtcdArgs } from './spawn.ts'

type ListenFlag = '--listen-peer-urls' | '--listen-client-urls'

/**
 * Checks that etcd could start on this host with the given configuration.
 * @throws MemberUsageError
 */
export async function checkEtcdConfig (binaryPath: string, config: MemberConfig): Promise<void> {
  checkEtcdFlags(binaryPath, config)
  await checkFilesReadable(renderFlags(config))
  await checkPeerCertificates(config)
  for (const url of config.listenPeerUrls) await checkCanListen(url, '--listen-peer-urls')
  for (const url of config.listenClientUrls) await checkCanListen(url, '--listen-client-urls')
}

/**
 * Checks that etcd can parse its flags.
 * @throws MemberUsageError
 */
export function checkEtcdFlags (binaryPath: string, config: MemberConfig): void {
  const flagError = validateEtcdArgs(binaryPath, renderArgs(config))
  if (flagError !== undefined) throw new MemberUsageError('EtcdFlagInvalid', `invalid etcd flags: ${flagError}`)
}

/**
 * Checks that a new member's peer URL is not on a port at which it serves clients or metrics. Each port can be free,
 * and etcd would still fail to start, or start where no member can dial it.
 * @throws MemberUsageError
 */
export function checkPeerPortIsDedicated (config: MemberConfig): void {
  const listPorts = (urls: readonly string[]): number[] => {
    return urls.filter(url => /^https?:/.test(url) && URL.canParse(url)).map(urlPort)
  }
  const metricsUrls = config.extraFlags.values.get('listen-metrics-urls')?.split(',') ?? []
  const otherPorts = listPorts([...config.listenClientUrls, ...config.listenClientHttpUrls, ...metricsUrls])
  const sharedPort = listPorts([config.peerUrl, ...config.listenPeerUrls]).find(port => otherPorts.includes(port))
  if (sharedPort === undefined) return
  throw new MemberUsageError('PortInUse', `cannot use port ${sharedPort} for the peer URL ${config.peerUrl}: this ` +
    'member serves clients or metrics on that port',
  { hint: `Set --peer-url to a port of its own, usually ${PEER_PORT}` })
}

/**
 * Checks that etcd can read the files that its flags name.
 * @throws MemberUsageError
 */
export async function checkFilesReadable (flags: EtcdFlags): Promise<void> {
  for (const { flag, path } of listFlagFiles(flags)) {
    await access(path, constants.R_OK).catch((cause: unknown) => {
      throw new MemberUsageError('FileUnreadable', `cannot read --${flag}: ${errorMessage(cause)}`, { cause })
    })
    // A revocation list is binary, and may be large.
    if (!flag.endsWith('crl-file')) await checkEtcdFindsPem(path)
  }
}

/** Go finds a PEM block only if its marker, in ASCII, starts a line. A byte order mark hides the first block. */
async function checkEtcdFindsPem (path: string): Promise<void> {
  const countBlocks = (text: string): number => `\n${text}`.split('\n-----BEGIN ').length - 1
  if (countBlocks(await readTextFile(path)) <= countBlocks(await readFile(path, 'latin1'))) return
  throw new MemberUsageError('CertificateInvalid', `cannot use ${path}: etcd cannot read a PEM file with a byte ` +
    'order mark', { hint: 'Save it as UTF-8 without one' })
}

async function checkPeerCertificates (config: MemberConfig): Promise<void> {
  const { peerUrl, peerTls: { cert } } = config
  if (cert === undefined || !peerUrl.startsWith('https:')) return
  const { cert: clientCert = cert } = toPeerClientTls(config)
  if (clientCert === cert) return checkPeerCertificate(cert, peerUrl)
  await checkPeerCertificate(cert, peerUrl, 'server')
  await checkPeerCertificate(clientCert, peerUrl, 'client')
}

async function checkPeerCertificate (path: string, peerUrl: string, onlyUsage?: 'server' | 'client'): Promise<void> {
  const pem = await readTextFile(path)
  let problem: string | undefined
  try {
    problem = validatePeerCertificate(pem, urlHost(peerUrl), Date.now(), onlyUsage)
  } catch (cause) {
    throw new MemberUsageError('CertificateInvalid', `cannot parse ${path}: ${errorMessage(cause)}`, { cause })
  }
  if (problem === undefined) return
  throw new MemberUsageError('CertificateInvalid', `${path} ${problem}`,
    { evidence: ['The other members would reject it'], hint: 'Provide a different certificate with --cert-dir' })
}

async function checkCanListen (url: string, flag: ListenFlag): Promise<void> {
  if (!URL.canParse(url)) return
  const { port, protocol } = new URL(url)
  if (!protocol.startsWith('http')) return
  try {
    await bindBriefly(listenHost(urlHost(url)), Number(port))
  } catch (error) {
    throw toListenError(error, url, flag)
  }
}

function toListenError (cause: unknown, url: string, flag: ListenFlag): MemberUsageError {
  if (hasErrorCode(cause, 'EADDRINUSE')) {
    const option = flag === '--listen-peer-urls' ? '--peer-url' : `${flag} after --`
    return new MemberUsageError('PortInUse', `cannot listen on ${url}: port ${new URL(url).port} is in use`, {
      cause,
      evidence: ['`ss -ltnp` shows by which program'],
      hint: `If that needs the port, choose another one with ${option}`
    })
  }
  const detail = hasErrorCode(cause, 'EADDRNOTAVAIL')
    ? `${urlHost(url)} is not an address of this host. Restore that address, or correct ${flag} after --`
    : errorMessage(cause)
  return new MemberUsageError('ListenFailed', `cannot listen on ${url}: ${detail}`, { cause })
}
