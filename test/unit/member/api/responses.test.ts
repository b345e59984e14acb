import t from 'tap'
import { parseDryRun, parseJoin, parseProblem } from '../../../../src/member/api/responses.ts'

t.test('parses a join response from k0s, which has null keys and no IDs', async t => {
  const body = { ca: { cert: 'Y2VydA==', key: null, saKey: null, saPub: null }, initialCluster: ['m1=https://m1:2380'] }
  t.strictSame(parseJoin(JSON.stringify(body)), body)
})

t.test('a body that is mistyped, or is not a JSON object, counts as empty', async t => {
  const mistyped = [
    '{"verdict":"admit","reachableMembers":[{"peerURLs":["a",1]}]}', '{"etcd":{"flags":{"a":1}}}', '{"clusterId":5}'
  ]
  for (const text of [...mistyped, '', 'null', '1', '["a"]']) t.strictSame(parseDryRun(text), {}, text)
})

t.test('a truncated response is not quoted, because it may contain keys', async t => {
  t.strictSame(parseProblem('{"ca":{"key":"c2VjcmV0'), {})
})
