import t from 'tap'
import { nameOptions, nameOptionsInJson } from '../../../src/embedded/option-names.ts'
import { REASONS } from '../../../src/lib/reasons.ts'
import type { Reason } from '../../../src/lib/reasons.ts'

t.test('names the plugin\'s options and the cluster settings', async t => {
  t.equal(nameOptions('check --etcd-cert and `--etcd-key`'), 'check `etcd.cert` and `etcd.key`')
  t.equal(nameOptions('outside --peer-cidr (10.0.0.0/8)'), 'outside `peer-cidr` (10.0.0.0/8)')
  const remediations = Object.values<Reason>(REASONS).map(({ remediation }) => nameOptions(remediation))
  t.same(remediations.filter(text => /--(etcd-|pki-dir)/.test(text)), [])
})

t.test('leaves commands, paths, etcd\'s flags and data alone', async t => {
  for (const text of [
    'run `lockkeeper status --etcd-endpoints URL`', 'cannot read /srv/--pki-dir', 'raise `--quota-backend-bytes`'
  ]) {
    t.equal(nameOptions(text), text)
  }
  const json = JSON.stringify({ name: '--pki-dir', findings: [{ remediation: 'Check "a" in --pki-dir' }] })
  t.same(JSON.parse(nameOptionsInJson(json)),
    { name: '--pki-dir', findings: [{ remediation: 'Check "a" in `pkiDir`' }] })
})
