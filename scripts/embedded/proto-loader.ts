/**
 * Takes the place of @grpc/proto-loader in the bundles. That package also builds and encodes a descriptor of every
 * message, for server reflection, which takes longer than loading the rest of the etcd client.
 */
import type { MethodDefinition, ServiceDefinition } from '@grpc/grpc-js'
import protobuf from 'protobufjs'

/** Returns the definition of each service in a schema, by its full name, such as `etcdserverpb.KV`. */
export function fromJSON (
  schema: protobuf.INamespace, options: protobuf.IConversionOptions
): Record<string, ServiceDefinition> {
  const services = listServices(protobuf.Root.fromJSON(schema))
  return Object.fromEntries(services.map(service => {
    const name = service.fullName.slice('.'.length)
    const methods = service.methodsArray.map(method => [method.name, defineMethod(name, method, options)] as const)
    return [name, Object.fromEntries(methods)]
  }))
}

function listServices (node: protobuf.ReflectionObject): protobuf.Service[] {
  if (node instanceof protobuf.Service) return [node]
  return node instanceof protobuf.Namespace ? node.nestedArray.flatMap(listServices) : []
}

function defineMethod (
  service: string, method: protobuf.Method, options: protobuf.IConversionOptions
): MethodDefinition<object, object> {
  method.resolve()
  const { name, resolvedRequestType: request, resolvedResponseType: response } = method
  if (request === null || response === null) throw new Error(`cannot resolve the types of ${service}.${name}`)
  const serializer = (type: protobuf.Type) => (value: object) => type.encode(type.fromObject(value)).finish() as Buffer
  const deserializer = (type: protobuf.Type) => (bytes: Buffer) => type.toObject(type.decode(bytes), options)
  return {
    path: `/${service}/${name}`,
    // The alias in camel case: `HashKV` becomes `hashKv`.
    originalName: name.replace(/^.|(?<=[A-Z])[A-Z]+/g, letters => letters.toLowerCase()),
    requestStream: method.requestStream === true,
    responseStream: method.responseStream === true,
    requestSerialize: serializer(request),
    requestDeserialize: deserializer(request),
    responseSerialize: serializer(response),
    responseDeserialize: deserializer(response)
  }
}
