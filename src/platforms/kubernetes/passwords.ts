/**
 * Applies the root password, and serves clients that have a password but no certificate. etcd cannot do so over TLS:
 * its TLS ports share one configuration, which requires a certificate as soon as it trusts a CA. So this terminates
 * TLS, and forwards to a plain port on loopback.
 */
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { pipeline } from 'node:stream'
import { createServer } from 'node:tls'
import type { Server } from 'node:tls'
import { readClusterConfig } from '../../admission/state/stored-settings.ts'
import { loadEtcdOptions, withEtcd } from '../../etcd/connect.ts'
import { enableAuth } from '../../member/bootstrap/auth.ts'
import { memberCaFiles, memberLeafFiles } from '../../member/state/certificates.ts'
import { findEtcdDataDir } from '../../member/state/directory.ts'
import { ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { isAuthEnabled } from '../../member/storage/local-member.ts'
import { readFileIfExists, readPair } from '../../pki/files.ts'
import { limitConnections } from '../../plugins/connections.ts'
import type { Connections } from '../../plugins/connections.ts'
import { CLIENT_PORT, LOOPBACK_PORT, LOOPBACK_URL } from './client-port.ts'
import { PodError } from './errors.ts'
import type { Pod } from './pod.ts'

const PASSWORD_PORT = 2479
const CHECK_TIMEOUT_MS = 2_000
const MISSING_PASSWORD = 'the Secret that `rootPasswordSecret` names does not exist, or has no value for the key ' +
  '`password`. Create it in this namespace; the pod reads it within two minutes'

/** Reads the root password. Returns undefined if the chart names no Secret, or if that has no password. */
export async function readRootPassword ({ passwordFile }: Pod): Promise<string | undefined> {
  if (passwordFile === undefined) return undefined
  const password = (await readFileIfExists(passwordFile))?.trimEnd()
  return password === '' ? undefined : password
}

export interface ExposureFacts {
  readonly servesPlainHttp: boolean
  readonly password: 'unwanted' | 'present' | 'missing'
  /** According to the member's data. False if there is none, and undefined if it is unreadable. */
  readonly isAuthEnabled: boolean | undefined
}

/** Reports whether a start would give anonymous clients the lasting access that the operator has ruled out. */
export function wouldExposeData ({ servesPlainHttp, password, isAuthEnabled }: ExposureFacts): boolean {
  return servesPlainHttp && password === 'missing' && isAuthEnabled === false
}

/**
 * Checks that a missing Secret does not leave plain HTTP without a password.
 * @throws PodError with the code `PasswordMissing`
 */
export async function checkExposure (pod: Pod, dataDir: string): Promise<void> {
  const { servesPlainHttp, passwordFile } = pod
  const given = await readRootPassword(pod) === undefined ? 'missing' : 'present'
  const facts: ExposureFacts = {
    servesPlainHttp,
    password: passwordFile === undefined ? 'unwanted' : given,
    isAuthEnabled: await isAuthEnabled(findEtcdDataDir(dataDir)).catch(ignoreUnreadableData)
  }
  if (!wouldExposeData(facts)) return
  throw new PodError('PasswordMissing', `refusing to serve plain HTTP without authentication: ${MISSING_PASSWORD}`)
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
  readonly #pod: Pod
  #connections: Connections | undefined
  #server: Server | undefined
  #appliedPassword: string | undefined

  constructor (pod: Pod, dataDir: string) {
    this.#dataDir = dataDir
    this.#pod = pod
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
        throw new PodError('AuthDisabled', 'authentication was disabled, so etcd accepted anonymous clients for a ' +
          'few seconds. Enabling it again; check `etcdctl user list`. To keep it disabled, first unset ' +
          '`rootPasswordSecret`')
    }
  }

  close (): void {
    this.#server?.close()
    this.#server = undefined
    this.#connections?.destroyAll()
  }

  /** Sets the root password, enables authentication and opens the port, unless all that is already done. */
  async #applyPassword ({ isAuthEnabled }: { readonly isAuthEnabled: boolean }): Promise<void> {
    const password = await readRootPassword(this.#pod)
    if (password === undefined) throw new PodError('PasswordMissing', MISSING_PASSWORD)
    const ca = await readPair(memberCaFiles(this.#dataDir))
    if (ca === undefined) return
    if (isAuthEnabled && password === this.#appliedPassword) return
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
      const etcd = connect({ host: '127.0.0.1', port: LOOPBACK_PORT, noDelay: true })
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
  const read = await withEtcd(await loadEtcdOptions({ endpoints: [LOOPBACK_URL] }), async ({ store }) =>
    readClusterConfig(store, CHECK_TIMEOUT_MS))
  if (read.ok) return 'allowed'
  return read.failure.kind === 'auth' ? 'denied' : 'unknown'
}
