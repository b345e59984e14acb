import t from 'tap'
import type { MemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import type { EtcdHttpClient } from '../../../../src/etcd/probe/http-client.ts'
import { createProber } from '../../../../src/etcd/probe/prober.ts'
import { memberId } from '../../../../src/admission/rules/types.ts'

const status: MemberClients['status'] = async () => ({ ok: false, failure: { kind: 'never-sent', message: '' } })

const payload = { status: 200, text: '{"etcdcluster":"3.5.0"}', clusterId: '', date: '' }
const get: EtcdHttpClient['get'] = async url => {
  if (url.includes('trusted')) return { isVerified: true, validity: undefined, ...payload }
  const hasUnknownCa = url.includes('unknown-ca')
  return { isVerified: false, unverified: payload, cert: undefined, tlsError: 'is invalid', hasUnknownCa }
}

async function probeTlsErrors (...names: string[]): Promise<Array<string | undefined>> {
  const members = names.map((name, index) => ({
    id: memberId(String(index + 1)), name, peerUrls: [`https://${name}:2380`], clientUrls: [], isLearner: false
  }))
  const prober = createProber({ status } as MemberClients, { get } as EtcdHttpClient)
  const probes = await prober.probe({ members, clusterId: '1' }, 1_000)
  return [...probes.values()].map(({ tlsError }) => tlsError)
}

t.test('reports every TLS error except an unknown CA', async t => {
  t.strictSame(await probeTlsErrors('trusted', 'expired', 'unknown-ca'), [undefined, 'is invalid', undefined])
})

t.test('reports no TLS errors until a voter presents a trusted certificate', async t => {
  t.strictSame(await probeTlsErrors('expired', 'unknown-ca'), [undefined, undefined])
})
