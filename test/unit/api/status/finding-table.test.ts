import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { FINDING_CODES_FILE, renderFindingCodes } from '../../../../scripts/docs.ts'
import { FINDING_CODES } from '../../../../src/api/schemas/finding-codes.ts'
import { FINDINGS } from '../../../../src/api/status/finding-table.ts'
import { createFinding } from '../../../../src/api/status/findings.ts'
import { REPO_ROOT } from '../../../support/executable.ts'

t.test('the API has exactly the codes of the table (run `npm run docs`)', async t => {
  t.same(FINDING_CODES, Object.keys(FINDINGS))
  t.equal(readFileSync(FINDING_CODES_FILE, 'utf8'), renderFindingCodes())
})

t.test('every code has a check that reports it', async t => {
  const source = readdirSync(join(REPO_ROOT, 'src'), { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.ts'))
    .map(name => readFileSync(join(REPO_ROOT, 'src', name), 'utf8'))
    .join('')
  const reported = new Set(source.match(/(?<=createFinding\(\s*'|code: ')\w+/g))
  t.same(FINDING_CODES.filter(code => !reported.has(code)), [])
})

t.test('a finding takes from the table what its check omits', async t => {
  t.same(createFinding('EvenVoterCount', 'Message.'),
    { code: 'EvenVoterCount', severity: 'warning', message: 'Message.', remediation: 'Add one more member.' })
  t.has(createFinding('CaExpiring', 'Message.', 'Remedy.'), { severity: 'error', remediation: 'Remedy.' })
  t.has(createFinding('CaExpiring', 'Message.', 'Remedy.', 'warning'), { severity: 'warning' })
})
