import t from 'tap'
import {
  formatVersion, isUpgradeSupported, parseVersion, parseVersionOutput, requiresAllVoters
} from '../../../src/etcd/version.ts'
import type { EtcdVersion } from '../../../src/etcd/version.ts'

function mustParse (text: string): EtcdVersion {
  const parsed = parseVersion(text)
  if (parsed === undefined) throw new Error(`invalid version: ${text}`)
  return parsed
}

t.test('round-trips releases and pre-releases', async t => {
  for (const text of ['3.4.23', '3.5.16', '3.10.0', '3.6.0-rc.1']) t.equal(formatVersion(mustParse(text)), text)
})

t.test('rejects text that is not exactly one full version', async t => {
  const invalid = ['', '3.5', 'v3.5.16', '3.5.16\r', '3.5.16.tmp-1', '.3.5.16', '3.5.x', `3.5.0-${'a'.repeat(100)}`]
  for (const text of invalid) t.equal(parseVersion(text), undefined, JSON.stringify(text))
})

t.test('parses the output of etcd --version', async t => {
  const output = 'etcd Version: 3.5.16\nGit SHA: Not provided\nGo Version: go1.24.0\nGo OS/Arch: linux/amd64\n'
  t.same(parseVersionOutput(output), mustParse('3.5.16'))
  t.equal(parseVersionOutput('etcdctl version: 3.5.16\n'), undefined)
  t.equal(parseVersionOutput(''), undefined)
})

t.test('orders versions numerically, with pre-releases before their release', async t => {
  const expected = ['3.4.23', '3.5.9', '3.5.16', '3.6.0-rc.2', '3.6.0-rc.10', '3.6.0', '3.10.1', '4.0.0']
  const sorted = [...expected].reverse().map(mustParse).sort((a, b) => a.compare(b))
  t.same(sorted.map(formatVersion), expected)
  t.equal(mustParse('3.5.16').compare(mustParse('3.5.16')), 0)
})

t.test('identifies the versions that reject new members while a voter is down', async t => {
  for (const text of ['3.4.40', '3.5.29', '3.6.0-rc.1', '3.6.10']) t.ok(requiresAllVoters(text), text)
  for (const text of ['3.5.30', '3.6.11-rc.0', '3.7.0-alpha.0', '4.0.0', '']) t.notOk(requiresAllVoters(text), text)
})

t.test('supports upgrades by one minor version only', async t => {
  const supported = ['3.4', '3.5', '3.6', '3.7'].filter(version => isUpgradeSupported('3.5', version))
  t.same(supported, ['3.5', '3.6'])
})
