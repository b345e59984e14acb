/** TLS for gRPC connections to etcd. */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { connect } from 'node:tls'
import type { SecureContext, TLSSocket } from 'node:tls'
import { CallCredentials, ChannelCredentials } from '@grpc/grpc-js'
import type { experimental } from '@grpc/grpc-js'
import { clientContext, expectHost, isTrustedServer } from '../../pki/tls.ts'
import type { ClientCredentials } from '../../pki/tls.ts'

/** Applies the trust rules of src/pki/tls.ts. gRPC's built-in credentials cannot override OpenSSL's verification. */
export class EtcdChannelCredentials extends ChannelCredentials {
  readonly #host: string
  readonly #credentials: ClientCredentials
  readonly #context: SecureContext

  /** @throws Error if the certificate or key is invalid */
  constructor (host: string, credentials: ClientCredentials) {
    super()
    this.#host = host
    this.#credentials = credentials
    this.#context = clientContext(credentials)
  }

  _isSecure (): boolean { return true }

  _equals (other: ChannelCredentials): boolean { return other === this }

  _createSecureConnector (): experimental.SecureConnector {
    return {
      connect: async socket => ({ socket: await this.#handshake(socket), secure: true }),
      waitForReady: async () => undefined,
      getCallCredentials: () => CallCredentials.createEmpty(),
      destroy: () => undefined
    }
  }

  async #handshake (socket: Socket): Promise<TLSSocket> {
    const tlsSocket = connect({
      socket, secureContext: this.#context, ALPNProtocols: ['h2'], rejectUnauthorized: false, ...expectHost(this.#host)
    })
    // In TLS 1.3, the server rejects a client certificate after the handshake, possibly before gRPC is listening.
    tlsSocket.on('error', () => undefined)
    await once(tlsSocket, 'secureConnect')
    if (await isTrustedServer(tlsSocket, this.#host, this.#credentials) && !tlsSocket.destroyed) return tlsSocket
    tlsSocket.destroy()
    const code = tlsSocket.authorized ? 'UNSUPPORTED_KEY' : String(tlsSocket.authorizationError)
    throw tlsSocket.errored ?? new Error(describeFailure(code, this.#host))
  }
}

/** Describes an error code from OpenSSL's verification or Node's hostname check. */
function describeFailure (code: string, host: string): string {
  switch (code) {
    case 'CERT_HAS_EXPIRED': return 'etcd\'s certificate has expired, or its CA has expired. Renew the expired one'
    case 'CERT_NOT_YET_VALID': return 'etcd\'s certificate is not yet valid. Check the clocks'
    case 'ERR_TLS_CERT_ALTNAME_INVALID': return `etcd's certificate is not valid for ${host}. Check --etcd-endpoints`
    default: return `cannot verify etcd's certificate (${code}). Check that --etcd-ca contains its direct issuer`
  }
}
