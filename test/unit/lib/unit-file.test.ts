import { join } from 'node:path'
import t from 'tap'
import { effectiveValues, quotePath, readDropIns, splitCommandLine } from '../../../src/lib/unit-file.ts'

t.test('quotes arguments that systemd would expand or split, and parses them back', async t => {
  const args = ['$HOME', '%h', 'a b', 'a"b', "a'b", 'a\\b', 'a;', '', 'a\nb']
  t.equal(args.map(quotePath).join(' '), '$HOME %%h "a b" "a\\"b" "a\'b" "a\\\\b" "a;" "" "a\\x0ab"')
  t.same(splitCommandLine(args.map(quotePath).join(' ')), args)
})

t.test('parses single quotes, quotes within an argument, and the escaped spaces that k0s writes', async t => {
  t.same(splitCommandLine('\'a "b"\' --c="d e" /my\\x20data'), ['a "b"', '--c=d e', '/my data'])
})

t.test('applies resets, comments and continuation lines', async t => {
  const files = ['A=1\nAB=2', ' A =\r\n#A=3\nA=4\\\n; comment\n5\nA=6'].map(text => ({ path: '', text }))
  t.same(effectiveValues(files, 'A'), ['4 5', '6'])
})

t.test('orders drop-ins by file name, and prefers the first directory for equal names', async t => {
  const root = t.testdir({
    etc: { 'x.service.d': { 'b.conf': 'etc-b', 'b.conf.old': 'ignored' }, 'service.d': { 'c.conf': 'all-c' } },
    lib: { 'x.service.d': { 'a.conf': 'lib-a', 'b.conf': 'lib-b' } }
  })
  const dropIns = await readDropIns('x', ['etc', 'missing', 'lib'].map(directory => join(root, directory)))
  t.same(dropIns.map(({ text }) => text), ['lib-a', 'etc-b', 'all-c'])
})
