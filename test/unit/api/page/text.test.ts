import t from 'tap'
import { renderSections } from '../../../../src/api/page/sections.ts'
import { renderText } from '../../../../src/api/page/text.ts'
import { dead, policy, records, view, voter } from '../../../support/views.ts'

const PERSIAN = 'می\u200cخواهم'
const HEBREW = 'שדרוג etcd 3.6 מחר'

t.test('a joiner stays where it is part of the spelling, and other invisible characters are shown', async t => {
  const spelled = [PERSIAN, 'क्\u200dष', '👩\u200d💻', '👩🏽\u200d💻', '🏳️\u200d🌈']
  for (const text of spelled) t.equal(renderText(text), text)
  const cases = {
    'm\u200c1': 'm\\u200c1',
    'é\u200d': 'é\\u200d',
    '\u200dم': '\\u200dم',
    'م\u200c\u200c': 'م\u200c\\u200c',
    'م\u202eabc': 'م\\u202eabc',
    'م\u200b': 'م\\u200b',
    'a\u2068b': 'a\\u2068b'
  }
  for (const [text, expected] of Object.entries(cases)) t.equal(renderText(text), expected)
})

t.test('each right-to-left value has its own direction, wherever it is shown', async t => {
  const entry = { node: HEBREW, peerAddress: '', replica: '', since: '' }
  const sections = renderSections(view([voter('m1'), voter('m2'), dead(voter(PERSIAN))], {
    pause: { user: 'علی', reason: HEBREW, since: '' },
    records: records({ [PERSIAN]: { promotedAt: '2027-01-09T02:11:40.000Z' } }),
    queue: [{ ...entry, key: 'a', createRevision: 1n, leaseId: '1' }]
  }), policy)
  t.match(sections.summary, `paused by <bdi>علی</bdi>: <bdi>${HEBREW}</bdi>.`)
  t.match(sections.summary, `<bdi>${PERSIAN}</bdi> (`)
  t.match(sections.members, `<h3><bdi>${PERSIAN}</bdi></h3>`)
  t.match(sections.history, `<bdi>${PERSIAN}</bdi>`)
  t.match(sections.admission, `<span><bdi>${HEBREW}</bdi></span>`)
  t.notMatch(Object.values(sections).join(), /[\u2068\u2069]|\\u206/, 'no mark is left')
})

t.test('a value can neither end its isolation, nor contain markup', async t => {
  const pause = { user: 'me', reason: 'م\u2069<b>', since: '' }
  const { summary } = renderSections(view([voter('m1')], { pause }), policy)
  t.match(summary, /<bdi>م\\u2069&#60;b&#62;<\/bdi>/)
})
