import t from 'tap'
import { decodeDryRun, decodeJoin } from '../../../../src/member/api/responses.ts'

t.test('decodes a join response from k0s, which has null keys and no IDs', async t => {
  const ca = { cert: 'Y2VydA==', key: null, saKey: null, saPub: null }
  t.strictSame(decodeJoin({ ca, initialCluster: ['m1=https://m1:2380'] }),
    { ca: { cert: 'Y2VydA==' }, initialCluster: ['m1=https://m1:2380'] })
})

t.test('drops unknown fields and mistyped array items', async t => {
  const json: unknown = JSON.parse('{"new":1,"constructor":{},"__proto__":{"ca":true},"peerUrls":[["a",1],"b"]}')
  t.strictSame(decodeDryRun(json), { peerUrls: [['a']] })
})

t.test('decodes a body that is not a JSON object as empty', async t => {
  for (const json of [undefined, null, 1, ['a']]) t.strictSame(decodeJoin(json), {})
})
