import { gunzipSync, gzipSync } from 'node:zlib'
import t from 'tap'
import { decodeJoinToken, encodeJoinToken } from '../../../../src/api/tokens/join-token.ts'

const CA = '-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n'
const TOKEN = { server: 'https://192.0.2.7:9443', ca: CA, bearer: 'abcdef.0123456789abcdef' }

const pack = (yaml: string): string => gzipSync(yaml).toString('base64')

/** Returns a kubeconfig as k0s writes it with clientcmd.Write. Older versions include `preferences`. */
function k0sYaml (user = 'controller-bootstrap', server = TOKEN.server): string {
  return `apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: ${Buffer.from(CA).toString('base64')}
    server: ${server}
  name: k0s
contexts:
- context:
    cluster: k0s
    user: ${user}
  name: k0s
current-context: k0s
kind: Config
preferences: {}
users:
- name: ${user}
  user:
    token: ${TOKEN.bearer}
`
}

function decodeError (text: string): string {
  const decoded = decodeJoinToken(text)
  return decoded.ok ? 'accepted' : decoded.message
}

t.test('encodes exactly the kubeconfig that k0s expects', async t => {
  const yaml = gunzipSync(Buffer.from(encodeJoinToken(TOKEN), 'base64')).toString()
  t.equal(yaml, k0sYaml().replace('preferences: {}\n', ''))
})

t.test('omits a private key found in the CA file', async t => {
  const ca = CA.replaceAll('CERTIFICATE', 'PRIVATE KEY') + CA
  t.same(decodeJoinToken(encodeJoinToken({ ...TOKEN, ca })), { ok: true, token: TOKEN })
})

t.test('decodes a token created by k0s', async t => {
  t.same(decodeJoinToken(pack(k0sYaml())), { ok: true, token: TOKEN })
})

t.test('ignores line breaks, whitespace and quotes', async t => {
  const encoded = encodeJoinToken(TOKEN)
  const wrapped = `\n  "${encoded.replace(/.{1,64}/g, '$&\r\n  ')}"\n`
  t.same(decodeJoinToken(wrapped), { ok: true, token: TOKEN })
})

t.test('reports a specific error for each kind of invalid token', async t => {
  t.match(decodeError(' \n'), 'is empty')
  t.match(decodeError('hello there'), 'not base64')
  t.match(decodeError(encodeJoinToken(TOKEN).slice(0, -8)), 'corrupt')
  t.match(decodeError(Buffer.from('plain').toString('base64')), 'corrupt')
  t.match(decodeError(TOKEN.bearer), 'not a join token')
  t.match(decodeError(pack(k0sYaml('kubelet-bootstrap'))), 'worker token')
  t.match(decodeError(pack(k0sYaml('root'))), 'expected controller-bootstrap')
  t.match(decodeError(pack(k0sYaml('controller-bootstrap', 'http://192.0.2.7'))), 'no https server URL')
  t.match(decodeError(pack('just text')), 'no user')
  t.match(decodeError(pack(k0sYaml().replace(/certificate-authority-data: .*/, 'x: y'))), 'no CA certificate')
  t.match(decodeError(pack(k0sYaml().replace(TOKEN.bearer, 'short'))), 'no bearer token')
})

t.test('does not include the secret in error messages', async t => {
  t.notMatch(decodeError(TOKEN.bearer), '0123456789abcdef')
  t.notMatch(decodeError(pack(k0sYaml('kubelet-bootstrap'))), '0123456789abcdef')
})

t.test('rejects a gzip bomb', async t => {
  t.match(decodeError(gzipSync(Buffer.alloc(64 * 1024 * 1024)).toString('base64')), 'corrupt')
})

t.test('lists fallback servers after the cluster that k0s uses', async t => {
  const token = { ...TOKEN, fallbackServers: ['https://192.0.2.8:9443', 'https://[2001:db8::9]:9443'] }
  const encoded = encodeJoinToken({ ...token, fallbackServers: [TOKEN.server, 'http://x', ...token.fallbackServers] })
  t.same(decodeJoinToken(encoded), { ok: true, token }, 'duplicates and URLs without TLS are dropped')
  const yaml = gunzipSync(Buffer.from(encoded, 'base64')).toString()
  t.equal(yaml.replace(/- cluster:\n.*\n {2}name: fallback-\d\n/g, ''), k0sYaml().replace('preferences: {}\n', ''))
})
