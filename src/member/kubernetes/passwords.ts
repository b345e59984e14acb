/**
 * Serves clients that have a password but no certificate. etcd cannot: its TLS ports share one configuration, which
 * requires a certificate as soon as it trusts a CA. So this terminates TLS, and forwards to a plain port on loopback.
 */
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { pipeline } from 'node:stream'
import { createServer } from 'node:tls'
import type { Server } from 'node:tls'
import { readClusterConfig } from '../../admission/state/stored-settings.ts'
import { loadEtcdOptions, withEtcd } from '../../etcd/connect.ts'
import { readPair } from '../../pki/files.ts'
import { limitConnections } from '../../plugins/connections.ts'
import type { Connections } from '../../plugins/connections.ts'
import { enableAuth } from '../bootstrap/auth.ts'
import { memberCaFiles, memberLeafFiles } from '../state/certificates.ts'
import { PodError } from './errors.ts'
import { podUrl } from './pod.ts'
import type { Pod } from './pod.ts'

const CLIENT_PORT = 2379
const PASSWORD_PORT = 2479
const PLAIN_PORT = 2378
const PLAIN_URL = `http://127.0.0.1:${PLAIN_PORT}`
const CHECK_TIMEOUT_MS = 2_000

/** Returns the etcd flags for the client ports. Unlike on a host, they are fixed, because the Service names them. */
export function listClientFlags (pod: Pod): string[] {
  const listenUrls = [`https://0.0.0.0:${CLIENT_PORT}`]
  if (pod.passwordFile !== undefined) listenUrls.push(PLAIN_URL)
  return [`--listen-client-urls=${listenUrls.join(',')}`, `--advertise-client-urls=${podUrl(pod, CLIENT_PORT)}`]
}

/** How etcd's plain port treats a client without credentials. `unknown` means that etcd did not respond. */
type AnonymousAccess = 'allowed' | 'denied' | 'unknown'

/** Decides the next step for the password port, which may be open only while etcd rejects anonymous clients. */
export function decidePasswordPort (
  { access, isOpen }: { readonly access: AnonymousAccess, readonly isOpen: boolean }
): 'wait' | 'open' | 'close' | 'enable-auth' {
  if (access === 'unknown') return 'wait'
  if (access === 'denied') return 'open'
  return isOpen ? 'close' : 'enable-auth'
}

export class PasswordPort {
  readonly #dataDir: string
  readonly #passwordFile: string
  #connections: Connections | undefined
  #server: Server | undefined
  #appliedPassword: string | undefined

  constructor (dataDir: string, passwordFile: string) {
    this.#dataDir = dataDir
    this.#passwordFile = passwordFile
  }

  /**
   * Keeps the port open only while etcd rejects anonymous clients, and applies a changed password.
   * @returns false if etcd did not respond
   * @throws PodError if authentication was disabled while the port was open, or cannot be enabled
   */
  async reconcile (): Promise<boolean> {
    const access = await checkAnonymousAccess()
    switch (decidePasswordPort({ access, isOpen: this.#server !== undefined })) {
      case 'wait':
        return false
      case 'open':
        await this.#open()
        await this.#applyPassword({ isAuthEnabled: true })
        return true
      case 'enable-auth':
        await this.#applyPassword({ isAuthEnabled: false })
        return true
      case 'close':
        this.close()
        throw new PodError('AuthDisabled', `authentication was disabled, so port ${PASSWORD_PORT} accepted ` +
          'anonymous clients for a few seconds. Enabling it again; check `etcdctl user list`. To keep it disabled, ' +
          'first unset `rootPasswordSecret`')
    }
  }

  close (): void {
    this.#server?.close()
    this.#server = undefined
    this.#connections?.destroyAll()
  }

  /** Sets the root password, enables authentication and opens the port, unless all that is already done. */
  async #applyPassword ({ isAuthEnabled }: { readonly isAuthEnabled: boolean }): Promise<void> {
    const password = (await readFile(this.#passwordFile, 'utf8')).trimEnd()
    const ca = await readPair(memberCaFiles(this.#dataDir))
    if (ca === undefined) return
    if (isAuthEnabled && password === this.#appliedPassword) return
    if (password === '') throw new PodError('PasswordInvalid', 'the root password is empty')
    const enabled = await enableAuth(`https://127.0.0.1:${CLIENT_PORT}`, ca, password)
    if (!enabled.ok) {
      throw new PodError('PasswordNotSet', `cannot set the root password: ${enabled.failure.message}`)
    }
    this.#appliedPassword = password
    await this.#open()
  }

  /** Opens the port, or loads a renewed certificate. */
  async #open (): Promise<void> {
    const { cert, key } = memberLeafFiles(this.#dataDir, 'client')
    const pair = { cert: await readFile(cert), key: await readFile(key) }
    if (this.#server !== undefined) {
      this.#server.setSecureContext(pair)
      return
    }
    // etcd's plain port treats all HTTP/2 as gRPC. Unlike clients of the JSON gateway, gRPC clients offer only that.
    const server = createServer({ ...pair, ALPNProtocols: ['http/1.1', 'h2'], noDelay: true }, client => {
      const etcd = connect({ host: '127.0.0.1', port: PLAIN_PORT, noDelay: true })
      pipeline(client, etcd, client, () => undefined) // An error closes both sockets.
    })
    this.#connections = limitConnections(server)
    // A failed accept must not end the process that supervises etcd.
    server.on('error', () => undefined)
    await once(server.listen(PASSWORD_PORT), 'listening')
    this.#server = server
  }
}

async function checkAnonymousAccess (): Promise<AnonymousAccess> {
  const read = await withEtcd(await loadEtcdOptions({ endpoints: [PLAIN_URL] }), async ({ store }) =>
    readClusterConfig(store, CHECK_TIMEOUT_MS))
  if (read.ok) return 'allowed'
  return read.failure.kind === 'auth' ? 'denied' : 'unknown'
}
