import { createRequire } from 'node:module'
import { join } from 'node:path'
import protobuf from 'protobufjs'
import t from 'tap'
import { REPO_ROOT } from '../../support/executable.ts'

interface Loader {
  fromJSON: (schema: object, options: object) => Record<string, Record<string, {
    requestSerialize: (value: object) => Uint8Array
    responseDeserialize: (bytes: Uint8Array) => object
  }>>
}

const OPTIONS = { longs: String, enums: String, defaults: true, oneofs: true }

t.test('the bundle\'s loader, which resolves messages on first use, agrees with protobufjs', async t => {
  const root = new protobuf.Root().loadSync(join(REPO_ROOT, 'node_modules/etcd3/proto/rpc.proto'), { keepCase: true })
  const loader = createRequire(import.meta.url)('../../../scripts/embedded/proto-loader.cjs') as Loader
  const txn = loader.fromJSON(root.toJSON(), OPTIONS)['etcdserverpb.KV']!['Txn']!
  const encode = (type: string, value: object): Uint8Array =>
    root.lookupType(type).encode(root.lookupType(type).fromObject(value)).finish()
  const key = Buffer.from('k')

  // A zero is sent inside a oneof, and omitted elsewhere.
  const compare = [{ key, target: 'Mod', mod_revision: '0' }]
  const request = { compare, success: [{ request_put: { key, lease: '0' } }] }
  t.same(txn.requestSerialize(request), encode('TxnRequest', request))
  const response = root.lookupType('TxnResponse')
  const bytes = encode('TxnResponse', { responses: [{ response_range: { kvs: [{ key, version: '2' }] } }] })
  t.strictSame(txn.responseDeserialize(bytes), response.toObject(response.decode(bytes), OPTIONS))
})
