import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import fc from 'fast-check'
import t from 'tap'
import { parseFlags } from '../../../../src/etcd/flags.ts'
import { formatEnvFile, readEnvFile, writeEnvFile } from '../../../../src/member/state/env-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

t.test('formats flags as ETCD_* variables with minimal quoting, and disables proxies', async t => {
  const peers = 'a=https://[::1]:2380,b=https://b:2380'
  const flags = parseFlags(['--name=a', '--client-cert-auth', `--initial-cluster=${peers}`, '--name', 'm 2'])
  t.equal(formatEnvFile(flags), [
    'ETCD_NAME="m 2"',
    'ETCD_CLIENT_CERT_AUTH=true',
    `ETCD_INITIAL_CLUSTER=${peers}`,
    'NO_PROXY=*',
    ''
  ].join('\n'))
})

t.test('reads back the flags that it wrote', async t => {
  const file = join(scratchDirectory(t), 'etcd.env')
  t.equal(await readEnvFile(file), undefined)
  const flags = new Map([['name', 'm2'], ['peer-cert-file', '/etc/my "certs"/$a\\b']])
  await writeEnvFile(file, '/usr/bin/etcd', flags)
  t.same(await readEnvFile(file), flags)
})

/**
 * Sources each file as etcd.service does, and returns the variables that each has set. Subshells keep the files apart,
 * and start much faster than child processes of the test.
 */
function sourceInShell (files: readonly string[]): Array<Map<string, string>> {
  const script = 'for file; do (. "$file" && env -0); printf "\\0"; done'
  const { stdout } = spawnSync('sh', ['-ac', script, 'sh', ...files], { encoding: 'utf8', env: {} })
  return stdout.split('\0\0').slice(0, -1).map(environment => {
    const variables = environment.split('\0').filter(variable => /^(ETCD|LOCKKEEPER)_/.test(variable))
    return new Map(variables.map(variable => variable.split(/=(.*)/s, 2) as [string, string]))
  })
}

const SYNTAX = [...'\n\r\u0085\u2028\u2029\t "\'\\$`=#~:*'.split(''), 'ETCD_FORCE_NEW_CLUSTER=true', '$(echo ran)']
const anyCharacter = fc.string({ unit: 'binary', minLength: 1, maxLength: 1 }).filter(text => text !== '\0')
const anyValue = fc.string({ unit: fc.oneof(fc.constantFrom(...SYNTAX), anyCharacter) })
const HOSTILE_VALUES: Array<[binary: string, name: string, initialCluster: string]> = [
  ['etcd', 'm2', 'm1=http://m1:2380?\u2028ETCD_FORCE_NEW_CLUSTER=true\u2028'],
  ['etcd', '$(echo ran) `echo ran` "; echo ran; " \\" \\\\ $HOME \'#\n ~ \u00e9 \\', '']
]

t.test('any value reads back unchanged, both in Lockkeeper and in a shell', async t => {
  const directory = scratchDirectory(t)
  const expected = new Map<string, Map<string, string>>()
  await fc.assert(fc.asyncProperty(anyValue, anyValue, anyValue, async (binary, name, initialCluster) => {
    const file = join(directory, `${expected.size}.env`)
    const flags = new Map([['name', name], ['initial-cluster', initialCluster]])
    await writeEnvFile(file, binary, flags)
    assert.deepEqual(await readEnvFile(file), flags)
    expected.set(file,
      new Map([['LOCKKEEPER_ETCD_BINARY', binary], ['ETCD_NAME', name], ['ETCD_INITIAL_CLUSTER', initialCluster]]))
  }), { seed: 1, numRuns: 200, examples: HOSTILE_VALUES })
  assert.deepEqual(sourceInShell([...expected.keys()]), [...expected.values()])
  t.pass('200 files')
})

t.test('rejects a value that no environment variable can hold, and writes nothing', async t => {
  const file = join(scratchDirectory(t), 'etcd.env')
  for (const value of ['a\0b', 'a\ud800']) {
    await t.rejects(writeEnvFile(file, 'etcd', new Map([['name', value]])), /value of ETCD_NAME/)
    await t.rejects(writeEnvFile(file, value, new Map()), /value of LOCKKEEPER_ETCD_BINARY/)
  }
  t.notOk(existsSync(file))
})

// Inside double quotes, systemd 252 unescapes $, `, " and \. It keeps a backslash before any other character.
t.test('escapes only the characters that systemd unescapes', async t => {
  const [line] = formatEnvFile(new Map([['name', '$a `b` "c" \\d !']])).split('\n')
  t.equal(line, 'ETCD_NAME="\\$a \\`b\\` \\"c\\" \\\\d !"')
})

t.test('rejects a flag name that a shell would execute, or that would become another flag', async t => {
  for (const name of ['a;b', 'a\nb', '$(a)', 'a b', 'force_new_cluster', 'Force-New-Cluster']) {
    t.throws(() => formatEnvFile(new Map([[name, '1']])), /valid flag name/)
  }
})
