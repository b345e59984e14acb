import { generateKeyPairSync } from 'node:crypto'
import t from 'tap'
import { isAuthenticNotice } from '../../../../src/member/fencing/notice.ts'
import { prepareOrder } from '../../../../src/member/fencing/orders.ts'
import { ca } from '../fixtures.ts'

t.test('a successor whose CA has another type of key can sign a notice', async t => {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
  const caKey = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString()
  const { notice } = prepareOrder({ clusterId: 'a', caKey: ca.key }, { clusterId: 'b', peerUrl: '', caKey }, 0)
  t.ok(notice.hasNewCa)
  t.ok(isAuthenticNotice(notice, ca.cert))
})
