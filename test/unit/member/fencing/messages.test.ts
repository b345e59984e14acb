import t from 'tap'
import { compareData, describeNotice } from '../../../../src/member/fencing/messages.ts'
import { NEVER } from '../../../../src/member/fencing/rules.ts'
import { replaced } from '../notices.ts'

const notice = replaced('a1', 'b2', 2_000)

t.test('a notice is described with both clusters, the new one\'s address and the time', async t => {
  t.match(describeNotice(notice), /a1 .* b2 .*https:\/\/b2\.test:2380.* 1970-01-01T00:00:02/)
})

t.test('the newer data is attributed to the successor only if the old cluster has not served since', async t => {
  t.match(compareData(notice, NEVER), /^[^\d]* in b2$/, 'an unknown time is omitted')
  t.match(compareData(notice, 1_000), /a1 .*T00:00:01.* later writes are in b2/)
  t.match(compareData(notice, 2_000), /a1 .*T00:00:02.* each /)
})
