import { join } from 'node:path'
import t from 'tap'
import { jsonParser, NUMBER } from '../../../src/lib/json.ts'
import { readJsonFile } from '../../../src/lib/state-file.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile, reserveMemberDir } from '../../../src/member/state/member-file.ts'
import { collectMalformedFiles } from '../support/malformed-files.ts'

const parse = jsonParser({ type: 'object', properties: { count: NUMBER }, required: ['count'] })

t.test('returns only a document that matches the schema', async t => {
  const dir = t.testdir({ valid: '{"count":1}', mistyped: '{"count":"1"}', truncated: '{"cou' })
  const warnings = collectMalformedFiles()
  t.same(await readJsonFile(join(dir, 'valid'), parse), { count: 1 })
  for (const name of ['mistyped', 'truncated', 'missing']) {
    t.equal(await readJsonFile(join(dir, name), parse), undefined, name)
  }
  t.match(warnings, ['mistyped', 'truncated'])
})

t.test('can distinguish a malformed file from a missing one', async t => {
  const dir = t.testdir({ empty: '' })
  const reject = (): never => { throw new Error('malformed') }
  await t.rejects(readJsonFile(join(dir, 'empty'), parse, reject), { message: 'malformed' })
  t.equal(await readJsonFile(join(dir, 'missing'), parse, reject), undefined)
})

t.test('reports a malformed file once, and neither a missing file nor a placeholder', async t => {
  const dir = t.testdir({ mistyped: '{"count":"1"}', valid: '{"count":1}' })
  const messages = collectMalformedFiles()
  for (const name of ['mistyped', 'valid', 'missing', 'mistyped']) await readJsonFile(join(dir, name), parse)
  await reserveMemberDir(new MemberDir(dir))
  await readMemberFile(new MemberDir(dir))
  t.same(messages.map(message => message.includes(join(dir, 'mistyped'))), [true])
})
