import { join } from 'node:path'
import { Command } from 'commander'
import t from 'tap'
import type { Test } from 'tap'
import { addServiceOptions, parseServiceOptions } from '../../../src/cli/service-options.ts'
import { readConfigFile } from '../../../src/config/file.ts'
import { serveOptions } from '../../../src/config/options.ts'
import { emptyConfig, formatConfig, mergeConfig } from '../../../src/platforms/systemd/service-config.ts'
import type { ServiceConfig } from '../../../src/platforms/systemd/service-config.ts'

async function load (t: Test, text: string): Promise<ServiceConfig> {
  return readConfigFile(join(t.testdir({ 'config.yaml': text }), 'config.yaml'))
}

t.test('a rerun changes only the options and the etcd flags that it is given', async t => {
  const current = await load(t, 'name: a\ncert-dir: /pki\netcd-flags:\n  metrics: basic\n  snapshot-count: 5\n')
  const config = mergeConfig(current, { name: 'b' }, new Map([['metrics', 'extensive'], ['log-level', 'warn']]))
  t.match((await parseServiceOptions('member', config)).opts(), {
    name: 'b', certDir: '/pki', etcdFlags: ['--metrics=extensive', '--snapshot-count=5', '--log-level=warn']
  })
})

t.test('an undefined value removes its option', async t => {
  t.same(mergeConfig(await load(t, 'name: a\ncert-dir: /pki\n'), { 'cert-dir': undefined }).toJS(), { name: 'a' })
})

t.test('a rerun preserves the operator\'s comments', async t => {
  const text = '# See the ticket.\nname: a # Not the host name.\n'
  t.equal(formatConfig(mergeConfig(await load(t, text), { name: 'a' })), text)
})

t.test('a written file reads back with the same text and values', async t => {
  const written = mergeConfig(emptyConfig('member'), { name: '007' }, new Map([['a', 'true'], ['b', 'x: #y\nz']]))
  const read = await load(t, formatConfig(written))
  t.equal(formatConfig(read), formatConfig(written))
  t.same(read.toJS(), { 'name': '007', 'etcd-flags': { a: 'true', b: 'x: #y\nz' } })
})

t.test('a file without options is stable, and an option can be appended to it', async t => {
  const text = formatConfig(emptyConfig('server'))
  t.equal(formatConfig(await load(t, text)), text)
  t.same((await load(t, `${text}hold: 5s\n`)).toJS(), { hold: '5s' })
})

for (const text of ['', '# No options.\n', 'etcd-flags:\n', formatConfig(emptyConfig('member'))]) {
  t.test(`etcd flags can be added to ${JSON.stringify(text)}`, async t => {
    const config = mergeConfig(await load(t, text), {}, new Map([['metrics', 'basic']]))
    t.same((await parseServiceOptions('member', config)).getOptionValue('etcdFlags'), ['--metrics=basic'])
  })
}

t.test('rejects etcd flags that are not a mapping', async t => {
  await t.rejects(load(t, 'etcd-flags: [--metrics=basic]'), { message: /expected a mapping under etcd-flags/ })
})

t.test('names the file that has an unknown option', async t => {
  await t.rejects(parseServiceOptions('server', await load(t, 'hlod: 1s')), { message: /"hlod".*server\.yaml/ })
})

t.test('records absolute paths, repeated lists and options without a value', async t => {
  const command = new Command()
  const getGivenOptions = addServiceOptions(command, serveOptions())
  command.parse(['--san=a', '--san=b', '--hold=1s', '--hold=2s', '--pki-dir=pki', '--k0s'], { from: 'user' })
  t.same(getGivenOptions(), { 'san': 'a,b', 'hold': '2s', 'pki-dir': join(process.cwd(), 'pki'), 'k0s': true })
})
