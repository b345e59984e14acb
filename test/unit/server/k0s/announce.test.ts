import { join } from 'node:path'
import t from 'tap'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { createAnnouncer, readControllerAddresses } from '../../../../src/server/k0s/announce.ts'
import { startKubernetes } from '../../../support/kubernetes.ts'
import { view, voter } from '../../../support/views.ts'

const [OWN, WAITING, SILENT, RUNNING] = ['192.0.2.1', '192.0.2.2', '192.0.2.3', '192.0.2.4']
const MINUTE_MS = 60_000
const local = voter('a', { peerUrls: [`https://${OWN}:2380`] })
const ALONE = view([local])

/** Returns a function that shows an announcer a view at some time, and returns the hosts that it has called. */
function createSubject (): (atMs: number, current?: ClusterView) => Promise<string[]> {
  let nowMs = 0
  const called: string[] = []
  const announce = createAnnouncer({
    listAddresses: async () => [OWN, WAITING, SILENT, RUNNING],
    async probe (host) {
      called.push(host)
      if (host === SILENT) return 'unknown'
      return host === RUNNING ? 'open' : 'closed'
    },
    clock: { now: () => nowMs }
  })
  return async (atMs, current = ALONE) => {
    nowMs = atMs
    await announce(current)
    return called.splice(0)
  }
}

t.test('an only voter calls the former controllers for half an hour, except those that run etcd', async t => {
  const show = createSubject()
  t.strictSame(await show(0), [WAITING, SILENT, RUNNING])
  t.strictSame(await show(1_000), [], 'not at every view')
  t.strictSame(await show(5_000), [WAITING, SILENT])
  t.strictSame(await show(29 * MINUTE_MS), [WAITING, SILENT])
  t.strictSame(await show(30 * MINUTE_MS), [])
  t.strictSame(await show(31 * MINUTE_MS, { ...ALONE, clusterId: '99' }), [WAITING, SILENT, RUNNING], 'a new restore')
})

t.test('a controller calls no other while its cluster has a second voter', async t => {
  const show = createSubject()
  t.strictSame(await show(0, view([local, voter('b')])), [])
  t.strictSame(await show(60 * MINUTE_MS), [WAITING, SILENT, RUNNING])
})

t.test('the addresses of the controllers come from the EtcdMember objects', async t => {
  const kubernetes = await startKubernetes(t, await createCa('kubernetes-ca'))
  const kubeconfig = join(t.testdir(), 'admin.conf')
  await kubernetes.writeKubeconfig(kubeconfig)
  const addresses = [OWN, OWN, '2001:db8::4', 'controller-2.example', '', '/run/socket']
  kubernetes.etcdMembers = [undefined, ...addresses.map(peerAddress => ({ peerAddress }))]
  t.strictSame(await readControllerAddresses(kubeconfig), [OWN, '2001:db8::4', 'controller-2.example'])
  kubernetes.responseStatus = 404
  t.strictSame(await readControllerAddresses(kubeconfig), [])
})
