import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'

t.test('lockkeeper/joiner exports everything that its usage example imports', async t => {
  const source = readFileSync(join(import.meta.dirname, '../../../src/member/index.ts'), 'utf8')
  const [, names = '', specifier = ''] = /import \{ (.*) \} from '(.*)'/.exec(source) ?? []
  t.equal(specifier, 'lockkeeper/joiner')
  const joiner = await import(specifier) as object
  t.same(names.split(', ').filter(name => !(name in joiner)), [])
})
