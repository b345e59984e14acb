import t from 'tap'
import { completeAccessFlags } from '../../../src/etcd/access-flags.ts'
import type { ClientTerms } from '../../../src/etcd/client-terms.ts'
import { combineFlagSources, inferRestrictions, RECORDED_AT_FIELD } from '../../../src/etcd/flag-sources.ts'
import { parseFlags } from '../../../src/etcd/flags.ts'
import { CLOCK_SKEW_MS } from '../../../src/pki/validity.ts'

const MUTUAL: ClientTerms = { network: 'https', loopback: 'https', requiresCertificate: true, servesV2: false }
const WHOLE = [
  '--initial-advertise-peer-urls=https://m1:2380', '--listen-peer-urls=https://10.0.0.1:2380',
  '--listen-client-urls=https://10.0.0.1:2379', '--cert-file=c', '--trusted-ca-file=ca', '--peer-trusted-ca-file=ca'
]
const RECORDED_AT_MS = 5_000_000
const NOW_MS = RECORDED_AT_MS + 1_000

function combine (args: readonly string[], recordedArgs?: readonly string[], startedAtMs?: number, nowMs = NOW_MS) {
  const record = recordedArgs && {
    ...completeAccessFlags(parseFlags(recordedArgs)), [RECORDED_AT_FIELD]: new Date(RECORDED_AT_MS).toISOString()
  }
  const report = new Map(Object.entries(record ?? {}))
  return combineFlagSources({ commandLine: parseFlags(args), report, startedAtMs }, MUTUAL, nowMs)
}

t.test('a flag counts as unset only if the command line explains the member\'s behaviour', async t => {
  t.equal(combine(WHOLE).flags['client-crl-file'], '')
  for (const hidden of WHOLE) {
    const { flags } = combine([...WHOLE.filter(flag => flag !== hidden), '--peer-crl-file=crl'])
    t.strictSame([flags['client-crl-file'], flags['peer-crl-file']], [undefined, 'crl'], `without ${hidden}`)
  }
})

t.test('a record adds hidden flags, but cannot override the command line', async t => {
  const { flags } = combine([...WHOLE, '--peer-crl-file=visible'], [...WHOLE, '--client-crl-file=hidden'])
  t.has(flags, { 'peer-crl-file': 'visible', 'client-crl-file': 'hidden' })
})

t.test('a record that contradicts the observed terms is ignored', async t => {
  t.strictSame(combine([], [...WHOLE, '--trusted-ca-file=']).flags, {})
  t.strictSame(combine([], [...WHOLE, '--listen-client-urls=http://0.0.0.0:2379']).flags, {})
})

t.test('a record is current only while the member is known not to have restarted', async t => {
  t.equal(combine([], WHOLE, RECORDED_AT_MS - 1).isCurrent, true)
  t.equal(combine([], WHOLE, RECORDED_AT_MS + 1).isCurrent, false)
  t.equal(combine([], WHOLE, undefined).isCurrent, false)
})

t.test('a value that is not one printable line of bounded length stays unknown', async t => {
  for (const value of ['a\nb', 'a'.repeat(5_000)]) t.notOk('cors' in combine([...WHOLE, `--cors=${value}`]).flags)
})

t.test('no flag counts as unset if the report cannot be read', async t => {
  const sources = { commandLine: parseFlags(WHOLE), report: undefined, startedAtMs: undefined }
  const { flags } = combineFlagSources(sources, MUTUAL, NOW_MS)
  t.strictSame([flags['client-crl-file'], flags['trusted-ca-file']], [undefined, 'ca'])
})

t.test('a record from the future is not current, unless clock skew explains it', async t => {
  t.equal(combine([], WHOLE, 0, RECORDED_AT_MS - CLOCK_SKEW_MS).isCurrent, true)
  t.equal(combine([], WHOLE, 0, RECORDED_AT_MS - CLOCK_SKEW_MS - 1).isCurrent, false)
})

t.test('an earlier joiner\'s restrictions count only where those of the original members are unknown', async t => {
  const member = (name: string, flags: Record<string, string>) =>
    ({ member: name, flags, isRecorded: true, isCurrent: true })
  const joiner = member('ours', { 'client-crl-file': '/crl', 'peer-crl-file': '', 'cors': '*' })
  t.strictSame(inferRestrictions([member('theirs', {})], [joiner]), [member('ours', { 'client-crl-file': '/crl' })])
  t.strictSame(inferRestrictions([member('theirs', { 'client-crl-file': '' })], [joiner]), [])
})
