/** Reads the kernel's table of TCP connections, as described in proc_net(5). */
import { readFile } from 'node:fs/promises'
import { normalizeHost } from './net.ts'

const ESTABLISHED = '01'
/** A connection stays established for minutes after a firewall begins to drop its packets. */
const MAX_RETRIES = 3

export interface TcpConnection {
  readonly localPort: number
  readonly remoteAddress: string
  readonly remotePort: number
}

/** Returns the working connections of this network namespace, or none if the table is inaccessible. */
export async function readTcpConnections (): Promise<TcpConnection[]> {
  const tables = ['tcp', 'tcp6'].map(async name => readFile(`/proc/net/${name}`, 'utf8').catch(() => ''))
  return (await Promise.all(tables)).flatMap(parseTcpTable)
}

/** Parses /proc/net/tcp or /proc/net/tcp6 of a little-endian host, and returns the working connections. */
export function parseTcpTable (text: string): TcpConnection[] {
  return text.split('\n').flatMap(line => {
    const [, local = '', remote = '', state, , , retransmits = '', , probes] = line.trim().split(/\s+/)
    if (state !== ESTABLISHED || Math.max(parseInt(retransmits, 16), Number(probes)) > MAX_RETRIES) return []
    const bytes = Buffer.from(remote.slice(0, -5), 'hex').swap32()
    const address = bytes.length === 4 ? bytes.join('.') : bytes.toString('hex').replace(/.{4}(?!$)/g, '$&:')
    const localPort = parseInt(local.slice(-4), 16)
    const remotePort = parseInt(remote.slice(-4), 16)
    return { localPort, remoteAddress: normalizeHost(address), remotePort }
  })
}
