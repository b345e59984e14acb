import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import type { MemberStatus } from '../../../../src/admission/rules/types.ts'
import type { Finding } from '../../../../src/api/status/findings.ts'
import { checkConsistency } from '../../../../src/cli/doctor/consistency.ts'
import type { DoctorContext } from '../../../../src/cli/doctor/context.ts'
import { hexId, memberId } from '../../../../src/lib/etcd.ts'
import { view, voter } from '../../../support/views.ts'

interface Outcome {
  readonly findings: readonly Finding[]
  readonly hashCount: number
}

/** Checks voters that have the same data, and databases of the given sizes. */
async function check (
  t: Test, sizes: ReadonlyArray<number | undefined>, isComparisonRequested = false
): Promise<Outcome> {
  let hashCount = 0
  const peerPort = createServer((_request, response) => {
    hashCount++
    response.setHeader('x-etcd-cluster-id', hexId(memberId(view([]).clusterId)))
    response.end('{"header":{"revision":7},"hash":1}')
  }).listen(0, '127.0.0.1')
  t.teardown(() => { peerPort.close() })
  await once(peerPort, 'listening')
  const peerUrls = [`http://127.0.0.1:${(peerPort.address() as AddressInfo).port}`]
  const members = sizes.map((dbSizeBytes, index) => {
    const status = dbSizeBytes === undefined ? undefined : { dbSizeBytes } as MemberStatus
    return voter(`m${index + 1}`, { peerUrls, status })
  })
  const context = { peerCredentials: {}, isComparisonRequested } as DoctorContext
  return { findings: await checkConsistency(context, view(members)), hashCount }
}

t.test('doctor compares small databases', async t => {
  t.same(await check(t, [25e6, 1e6, 1e6]), { findings: [], hashCount: 3 })
  t.same(await check(t, [1e6, undefined, undefined]), { findings: [], hashCount: 3 }, 'as on k0s')
})

t.test('doctor makes no member hash a large database, and says how to request that', async t => {
  for (const [sizes, message] of [[[1e6, 500e6, 1e6], /500 MB/], [[undefined, undefined], /unknown/]] as const) {
    const { findings, hashCount } = await check(t, sizes)
    t.equal(hashCount, 0)
    t.match(findings, [{ code: 'CheckIncomplete', message, remediation: '`lockkeeper doctor --compare-data`' }])
  }
})

t.test('on request, doctor compares databases of any size', async t => {
  t.same(await check(t, [8e9, 8e9, 8e9], true), { findings: [], hashCount: 3 })
})
