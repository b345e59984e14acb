import t from 'tap'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

t.test('other programs can import what the joiner\'s documentation names', async t => {
  const text = readFileSync(join(import.meta.dirname, '../../../src/member/index.ts'), 'utf8')
  const [, names = '', from = ''] = /import \{ (.*) \} from '(.*)'/.exec(text) ?? []
  t.equal(from, 'lockkeeper/joiner')
  const joiner = await import(from) as object
  t.same(names.split(', ').filter(name => !(name in joiner)), [])
})
