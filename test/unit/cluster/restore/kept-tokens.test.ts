import t from 'tap'
import type { TokenRecord } from '../../../../src/api/tokens/record.ts'
import { parseKeptTokens } from '../../../../src/cli/commands/restore.ts'
import { formatTokenIds, listJoinTokenIds, requireKeptTokens } from '../../../../src/cluster/restore/kept-tokens.ts'

const NOW = '2030-01-01T00:00:00.000Z'
const NOW_MS = Date.parse(NOW)

function token (id: string, fields: Partial<TokenRecord> = {}): TokenRecord {
  return { id, hash: '', role: 'controller', usedBy: [], createdAt: NOW, ...fields }
}

const RECORDS = [
  token('always'),
  token('onemor', { uses: 2, usedBy: ['a'], expiresAt: '2030-01-01T00:00:01.000Z' }),
  token('viewer', { role: 'viewer' }),
  token('expird', { expiresAt: NOW }),
  token('usedup', { uses: 1, usedBy: ['a'] })
]

t.test('a restore keeps only tokens that are in the data, and still work', async t => {
  t.doesNotThrow(() => { requireKeptTokens(['always', 'onemor', 'viewer'], RECORDS, NOW_MS) })
  for (const id of ['absent', 'expird', 'usedup']) {
    t.throws(() => { requireKeptTokens(['always', id], RECORDS, NOW_MS) }, { code: 'TokenNotKept', message: id }, id)
  }
  t.same(listJoinTokenIds(RECORDS, NOW_MS), ['always', 'onemor'])
})

t.test('--keep-token takes a bounded set of IDs, and never echoes a secret', async t => {
  const many = Array.from({ length: 33 }, (_, index) => String(100_000 + index))
  t.same(parseKeptTokens(['def456', 'abc123.0123456789abcdef', 'def456']), ['abc123', 'def456'])
  t.throws(() => parseKeptTokens(['H4sIAAAAsecret']), { code: 'InvalidUsage', message: /^(?!.*secret)/ })
  t.throws(() => parseKeptTokens(many), { code: 'InvalidUsage' })
  t.match(formatTokenIds(many), /100009 and 23 more$/)
})
