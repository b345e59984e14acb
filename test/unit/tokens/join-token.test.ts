import t from 'tap'
import { gunzipSync, gzipSync } from 'node:zlib'
import { decodeJoinToken, encodeJoinToken } from '../../../src/tokens/join-token.ts'

const CA = '-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n'
const TOKEN = { server: 'https://192.0.2.7:9443', ca: CA, bearer: 'abcdef.0123456789abcdef' }

const pack = (yaml: string): string => gzipSync(yaml).toString('base64')

/** As k0s writes it (clientcmd.Write), older writers with `preferences`. */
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

function refusal (text: string): string {
  const decoded = decodeJoinToken(text)
  return decoded.ok ? 'accepted' : decoded.message
}

t.test('the token carries the kubeconfig that k0s expects, field by field', async t => {
  const yaml = gunzipSync(Buffer.from(encodeJoinToken(TOKEN), 'base64')).toString()
  t.equal(yaml, k0sYaml().replace('preferences: {}\n', ''))
})

t.test('a private key in the CA file stays out of the token', async t => {
  const ca = CA.replaceAll('CERTIFICATE', 'PRIVATE KEY') + CA
  t.same(decodeJoinToken(encodeJoinToken({ ...TOKEN, ca })), { ok: true, token: TOKEN })
})

t.test('an encoded token reads back as itself', async t => {
  t.same(decodeJoinToken(encodeJoinToken(TOKEN)), { ok: true, token: TOKEN })
})

t.test('a token that k0s wrote is read', async t => {
  t.same(decodeJoinToken(pack(k0sYaml())), { ok: true, token: TOKEN })
})

t.test('line breaks, white space and quotes do the token no harm', async t => {
  const whole = encodeJoinToken(TOKEN)
  const wrapped = `\n  "${whole.replace(/.{1,64}/g, '$&\r\n  ')}"\n`
  t.same(decodeJoinToken(wrapped), { ok: true, token: TOKEN })
})

t.test('each wrong token is refused with what is wrong with it', async t => {
  t.match(refusal(' \n'), 'is empty')
  t.match(refusal('hello there'), 'not base64')
  t.match(refusal(encodeJoinToken(TOKEN).slice(0, -8)), 'damaged')
  t.match(refusal(Buffer.from('plain').toString('base64')), 'damaged')
  t.match(refusal(TOKEN.bearer), 'not a join token')
  t.match(refusal(pack(k0sYaml('kubelet-bootstrap'))), 'token for a worker')
  t.match(refusal(pack(k0sYaml('root'))), 'expected controller-bootstrap')
  t.match(refusal(pack(k0sYaml('controller-bootstrap', 'http://192.0.2.7'))), 'no https server URL')
  t.match(refusal(pack('just text')), 'names no user')
  t.match(refusal(pack(k0sYaml().replace(/certificate-authority-data: .*/, 'x: y'))), 'no CA certificate')
  t.match(refusal(pack(k0sYaml().replace(TOKEN.bearer, 'short'))), 'no bearer token')
})

t.test('no refusal repeats any part of the secret', async t => {
  t.notMatch(refusal(TOKEN.bearer), '0123456789abcdef')
  t.notMatch(refusal(pack(k0sYaml('kubelet-bootstrap'))), '0123456789abcdef')
})

t.test('a small token that unpacks to a huge text is refused', async t => {
  t.match(refusal(gzipSync(Buffer.alloc(64 * 1024 * 1024)).toString('base64')), 'damaged')
})
