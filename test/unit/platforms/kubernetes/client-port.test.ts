import t from 'tap'
import { parseFlags } from '../../../../src/etcd/flags.ts'
import { toTlsUrls } from '../../../../src/lib/net.ts'
import { listClientFlags } from '../../../../src/platforms/kubernetes/client-port.ts'
import type { Pod } from '../../../../src/platforms/kubernetes/pod.ts'
import { describePod } from '../../../support/pod.ts'

const HOST = 'etcd-0.etcd-peers.db.svc.cluster.test'

function listUrls (flag: string, options: Partial<Pod>): string[] {
  return parseFlags(listClientFlags({ ...describePod('etcd-0'), ...options })).get(flag)?.split(',') ?? []
}

t.test('plain HTTP leaves the pod only if the chart asks for it', async t => {
  const listen = (options: Partial<Pod>): string[] => listUrls('listen-client-urls', options)
  t.same(listen({}), ['https://0.0.0.0:2379'])
  t.same(listen({ servesPlainHttp: true }), ['https://0.0.0.0:2379', 'http://0.0.0.0:2379'])
})

t.test('a member advertises a URL that all its clients can use, and Lockkeeper still uses TLS', async t => {
  for (const [servesPlainHttp, scheme] of [[false, 'https'], [true, 'http']] as const) {
    const advertised = listUrls('advertise-client-urls', { servesPlainHttp })
    t.same(advertised, [`${scheme}://${HOST}:2379`])
    t.same(toTlsUrls(advertised), [`https://${HOST}:2379`])
  }
})
