/**
 * Runs etcd3's service stubs on Lockkeeper's version of grpc-js.
 *
 * In an application that has another version, npm gives etcd3 that one. Its stubs then reject our `Metadata`, and its
 * channels may lack what our credentials need.
 */
import { Channel, ChannelCredentials, Client, makeClientConstructor } from '@grpc/grpc-js'
import type { ClientOptions, ServiceClientConstructor } from '@grpc/grpc-js'

const adoptedStubs = new WeakMap<object, Client>()

/** Returns the option with which any version's stub opens a channel of ours. */
export function ownChannels (credentials = ChannelCredentials.createInsecure()): ClientOptions {
  return { channelFactoryOverride: (address, _credentials, options) => new Channel(address, credentials, options) }
}

/** Returns a stub of our version, with the methods of `stub` and on its channel, which etcd3 still closes. */
export function adoptStub (stub: Pick<Client, 'getChannel'>): Client {
  if (stub instanceof Client) return stub
  const adopted = adoptedStubs.get(stub) ?? copyStub(stub)
  adoptedStubs.set(stub, adopted)
  return adopted
}

function copyStub (stub: Pick<Client, 'getChannel'>): Client {
  const { service, serviceName } = stub.constructor as ServiceClientConstructor
  const Stub = makeClientConstructor(service, serviceName)
  const channelOverride = stub.getChannel()
  // With a channel, the address and the credentials are unused.
  return new Stub(channelOverride.getTarget(), ChannelCredentials.createInsecure(), { channelOverride })
}
