import t from 'tap'
import { describeNotice, describeService } from '../../../../src/member/fencing/messages.ts'
import { NEVER } from '../../../../src/member/fencing/rules.ts'
import { replaced } from '../notices.ts'

const notice = replaced('a1', 'b2', 2_000)

t.test('a notice is described with both clusters, the new one\'s address and the time', async t => {
  t.match(describeNotice(notice), /a1 .* b2 .*https:\/\/b2\.test:2380.* 1970-01-01T00:00:02/)
})

t.test('the successor is never said to have the writes of the old cluster', async t => {
  t.match(describeService(notice, NEVER), /^If cluster b2 .* has only [^\d]*$/, 'an unknown time is omitted')
  t.match(describeService(notice, 1_000), /a1 .*T00:00:01.* b2 .* has only /)
  t.match(describeService(notice, 2_000), /a1 .*T00:00:02.* each /)
})
