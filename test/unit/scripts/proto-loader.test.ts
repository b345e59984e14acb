/** Compares the bundles' replacement for @grpc/proto-loader with that package, which etcd3 uses from source. */
import { createRequire } from 'node:module'
import type { ServiceDefinition } from '@grpc/grpc-js'
import t from 'tap'
import { readEtcdSchema } from '../../../scripts/bundle.ts'
import { fromJSON } from '../../../scripts/embedded/proto-loader.ts'

/** As in etcd3's connection-pool.js. */
const OPTIONS = { keepCase: true, longs: String, enums: String, defaults: true, oneofs: true }
/** A message takes the fields that it knows. These cover 64-bit integers, enums, bytes, lists, oneofs and nesting. */
const FIELDS = {
  ID: '18446744073709551',
  action: 'DEACTIVATE',
  key: Buffer.from('key'),
  peerURLs: ['https://a:2380', 'https://b:2380'],
  compare: [{ key: Buffer.from('lock'), target: 'Mod', mod_revision: '0' }],
  header: { member_id: '18446744073709551615' }
}

const requireAsEtcd3 = createRequire(createRequire(import.meta.url).resolve('etcd3'))
const original = requireAsEtcd3('@grpc/proto-loader') as { loadSync: (path: string, options: object) => object }

/** Returns what gRPC reads from each method, and the results of its codecs. */
function exercise (service: ServiceDefinition): object[] {
  return Object.entries(service).map(([name, method]) => {
    const { path, originalName, requestStream, responseStream } = method
    const request = method.requestSerialize(FIELDS)
    const response = method.responseSerialize(FIELDS)
    const decoded: unknown[] = [method.requestDeserialize(request), method.responseDeserialize(response)]
    return { name, path, originalName, requestStream, responseStream, request, response, decoded }
  })
}

t.test('every etcd call is defined, encoded and decoded as by @grpc/proto-loader', async t => {
  const definitions = original.loadSync(requireAsEtcd3.resolve('../proto/rpc.proto'), OPTIONS)
  const expected = Object.entries(definitions).filter(([, definition]) => !('format' in definition))
  const actual = fromJSON(readEtcdSchema(), OPTIONS)
  t.same(Object.keys(actual), expected.map(([name]) => name))
  for (const [name, service] of expected) t.strictSame(exercise(actual[name]!), exercise(service as never), name)
})
