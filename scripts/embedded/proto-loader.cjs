/**
 * Stands in for `@grpc/proto-loader` where etcd3 loads its schema. The original also describes every message for gRPC's
 * reflection, which takes a tenth of a command's time, and which only a gRPC server can use.
 */
'use strict'
const { Root, Service } = require('protobufjs/light')

/**
 * Returns the client's side of the services of one package, in the shape that `loadPackageDefinition` takes.
 * @param {import('protobufjs').INamespace} schema
 * @param {import('protobufjs').IConversionOptions} options
 */
exports.fromJSON = (schema, options) => {
  // `Root.fromJSON` would also resolve every message, and generate its constructor. A call does that for its own.
  const root = new Root().addJSON(schema.nested ?? {})
  Reflect.apply(Reflect.get(root, '_resolveFeaturesRecursive'), root, [Reflect.get(root, '_edition')])
  const namespace = /** @type {import('protobufjs').Namespace} */ (root.lookup('etcdserverpb'))
  const services = namespace.nestedArray.filter(nested => nested instanceof Service)
  return Object.fromEntries(services.map(service => {
    const name = `${namespace.name}.${service.name}`
    const methods = service.methodsArray.map(method => {
      const request = namespace.lookupType(method.requestType)
      const response = namespace.lookupType(method.responseType)
      return [method.name, {
        path: `/${name}/${method.name}`,
        requestStream: method.requestStream === true,
        responseStream: method.responseStream === true,
        requestSerialize: (/** @type {object} */ value) => request.encode(request.fromObject(value)).finish(),
        responseDeserialize: (/** @type {Buffer} */ bytes) => response.toObject(response.decode(bytes), options)
      }]
    })
    return [name, Object.fromEntries(methods)]
  }))
}
