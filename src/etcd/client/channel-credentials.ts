import { once } from 'node:events'
import type { Socket } from 'node:net'
import { connect } from 'node:tls'
import type { SecureContext, TLSSocket } from 'node:tls'
import { CallCredentials, ChannelCredentials } from '@grpc/grpc-js'
import type { experimental } from '@grpc/grpc-js'
import { clientContext, expectHost, isTrustedServer } from '../../pki/tls.ts'
import type { ClientCredentials } from '../../pki/tls.ts'

const MAX_LISTED_NAMES = 20

/**
 * Creates credentials that apply the trust rules of src/pki/tls.ts. gRPC's built-in credentials cannot override
 * OpenSSL's verification.
 * @throws Error if the certificate or key is invalid
 */
export function createChannelCredentials (host: string, credentials: ClientCredentials): ChannelCredentials {
  const context = clientContext(credentials)
  // At the top level, this class would initialize gRPC in every command that imports this module.
  class EtcdChannelCredentials extends ChannelCredentials {
    _isSecure (): boolean { return true }

    _equals (other: ChannelCredentials): boolean { return other === this }

    _createSecureConnector (): experimental.SecureConnector {
      return {
        connect: async socket => ({ socket: await handshake(socket, host, context, credentials), secure: true }),
        waitForReady: async () => undefined,
        getCallCredentials: () => CallCredentials.createEmpty(),
        destroy: () => undefined
      }
    }
  }
  return new EtcdChannelCredentials()
}

async function handshake (
  socket: Socket, host: string, secureContext: SecureContext, credentials: ClientCredentials
): Promise<TLSSocket> {
  const tlsSocket = connect({
    socket, secureContext, ALPNProtocols: ['h2'], rejectUnauthorized: false, ...expectHost(host)
  })
  // In TLS 1.3, the server rejects a client certificate after the handshake, possibly before gRPC is listening.
  tlsSocket.on('error', () => undefined)
  await once(tlsSocket, 'secureConnect')
  if (await isTrustedServer(tlsSocket, host, credentials) && !tlsSocket.destroyed) return tlsSocket
  const altNames = tlsSocket.getPeerX509Certificate()?.subjectAltName
  tlsSocket.destroy()
  const code = tlsSocket.authorized ? 'UNSUPPORTED_KEY' : String(tlsSocket.authorizationError)
  throw tlsSocket.errored ?? new Error(describeFailure(code, host, altNames))
}

/** Describes an error code from OpenSSL's verification or Node's hostname check. */
function describeFailure (code: string, host: string, altNames: string | undefined): string {
  switch (code) {
    case 'CERT_HAS_EXPIRED': return 'etcd\'s certificate has expired, or its CA has expired. Renew the expired one'
    case 'CERT_NOT_YET_VALID': return 'etcd\'s certificate is not yet valid. Check the clocks'
    case 'ERR_TLS_CERT_ALTNAME_INVALID': return `etcd's certificate is not valid for ${host}. ${suggestNames(altNames)}`
    default: return `cannot verify etcd's certificate (${code}). The CA file must contain its direct issuer`
  }
}

/** @param altNames a certificate's subject alternative names, such as `DNS:localhost, IP Address:127.0.0.1` */
function suggestNames (altNames = ''): string {
  const names = altNames.split(', ').flatMap(entry => /^(?:DNS|IP Address):([\w.:*-]+)$/.exec(entry)?.[1] ?? [])
  if (names.length === 0) return 'It has no host name or address as a subject alternative name, so reissue it'
  const omitted = names.length > MAX_LISTED_NAMES ? ` and ${names.length - MAX_LISTED_NAMES} more` : ''
  return `Use one of its names in the endpoint: ${names.slice(0, MAX_LISTED_NAMES).join(', ')}${omitted}`
}
