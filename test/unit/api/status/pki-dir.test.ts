import t from 'tap'
import { explainMissingEtcdCa } from '../../../../src/api/status/pki-dir.ts'

t.test('a --pki-dir without the etcd CA is explained, unless that CA is external', async t => {
  const paths = { caFile: '/pki/ca.pem', etcdDir: '/pki/etcd' }
  const cases = [
    ['missing', undefined, 'add --etcd-ca /pki/ca.pem'],
    ['missing', '/other.pem', 'does not include the CA /pki/ca.pem'],
    ['no-ca', undefined, '/pki/etcd has no CA'],
    ['no-ca', '/pki/ca.pem', '/pki/etcd has no CA']
  ] as const
  for (const [etcdDirState, etcdBundleFile, expected] of cases) {
    t.match(explainMissingEtcdCa({ ...paths, etcdDirState, etcdBundleFile }), expected)
  }
  t.equal(explainMissingEtcdCa({ ...paths, etcdDirState: 'certificate-only', etcdBundleFile: undefined }), undefined)
})
