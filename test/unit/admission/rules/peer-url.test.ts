import fc from 'fast-check'
import t from 'tap'
import {
  isPlainUrl, normalizePeerUrl, parsePeerUrl, validateNodeName, validatePeerAddresses, validatePeerUrlForCluster
} from '../../../../src/admission/rules/peer-url.ts'
import { MAX_DETAIL_LENGTH } from '../../../../src/member/api/client.ts'

const hostName = fc.domain()
const port = fc.integer({ min: 1, max: 65_535 })
const scheme = fc.constantFrom('http', 'https')
const host = fc.oneof(hostName, fc.ipV4(), fc.ipV6().map(ip => `[${ip}]`))
const mixedCase = (text: string, upper: readonly boolean[]) =>
  text.replace(/./g, (char, i: number) => upper[i % upper.length] === true ? char.toUpperCase() : char)

t.test('normalization matches the WHATWG URL parser but keeps the port explicit', async t => {
  fc.assert(fc.property(scheme, host, port, (scheme, host, port) => {
    const result = parsePeerUrl(`${scheme}://${host}:${port}`)
    fc.pre(result.ok || !result.message.includes('forbidden address'))
    const reference = new URL(`${scheme}://${host}:${port}`)
    return result.ok && result.url === `${scheme}://${reference.hostname}:${port}`
  }))
  t.pass()
})

t.test('normalization is case-insensitive', async t => {
  fc.assert(fc.property(scheme, host, port, fc.array(fc.boolean(), { minLength: 1 }), (scheme, host, port, upper) => {
    const text = `${scheme}://${host}:${port}`
    t.same(parsePeerUrl(mixedCase(text, upper)), parsePeerUrl(text))
  }))
})

t.test('normalization is idempotent', async t => {
  const peerUrl = fc.tuple(scheme, host, port).map(([s, h, p]) => `${s}://${h}:${p}`)
  const anyText = fc.oneof(fc.webUrl({ withQueryParameters: true }), fc.string(), peerUrl)
  fc.assert(fc.property(anyText, text => {
    const result = parsePeerUrl(text)
    return !result.ok || normalizePeerUrl(result.url) === result.url
  }))
  t.pass()
})

t.test('an accepted URL contains no --initial-cluster separators', async t => {
  fc.assert(fc.property(fc.string(), host, port, (noise, host, port) => {
    const result = parsePeerUrl(`https://${host}${noise}:${port}`)
    return !result.ok || !/[,=\s]/.test(result.url)
  }))
  t.pass()
})

const VALID_URLS = [
  ['https://host:2380', 'https://host:2380'],
  ['HTTPS://Controller-1.Example.COM:2380', 'https://controller-1.example.com:2380'],
  ['http://10.0.0.1:2380', 'http://10.0.0.1:2380'],
  ['https://[2001:DB8:0:0::0001]:2380', 'https://[2001:db8::1]:2380'],
  ['https://host:1', 'https://host:1'],
  ['https://Host.:65535', 'https://host.:65535'],
  ['https://a.node1:2380', 'https://a.node1:2380'],
  ['https://a.1node:2380', 'https://a.1node:2380'],
  ['https://host:443', 'https://host:443'],
  ['http://host:080', 'http://host:80'],
  ['https://127.0.0.1:2380', 'https://127.0.0.1:2380'],
  [`https://${'a.'.repeat(126)}b:1`, `https://${'a.'.repeat(126)}b:1`],
  ['https://etcd_0.etcd:2380', 'https://etcd_0.etcd:2380']
] as const
for (const [input, normalized] of VALID_URLS) {
  t.test(`normalizes ${input} to ${normalized}`, async t => {
    t.same(parsePeerUrl(input), { ok: true, url: normalized })
  })
}

const INVALID_URLS = [
  ['', /begin with https/],
  ['host:2380', /begin with https/],
  ['unix://sock:1', /begin with https/],
  [' https://host:2380', /begin with https/],
  ['https://host', /port/],
  ['https://host:', /port/],
  ['https://host:0', /port 0/],
  ['https://host:65536', /port 65536/],
  ['https://host:2380/', /path/],
  ['https://host:2380/members', /path/],
  ['https://host:2380?x=1', /query/],
  ['https://host:2380#x', /fragment/],
  ['https://user:secret@host:2380', /user/],
  ['https://2001:db8::1:2380', /brackets/],
  ['https://[2001:db8::1', /port|form/],
  ['https://[fe80::1%25eth0]:2380', /neither/],
  ['https://[host]:2380', /neither/],
  ['https://1.2.3:2380', /neither/],
  ['https://010.0.0.1:2380', /neither/],
  ['https://0x7f000001:2380', /neither/],
  ['https://-host:2380', /neither/],
  ['https://host-:2380', /neither/],
  ['https://a.-b:2380', /neither/],
  ['https://1.2.3.4.:2380', /neither/],
  ['https://1.23:2380', /neither/],
  ['https://1:22:2380', /brackets/],
  [`https://${'a.'.repeat(126)}bb:2380`, /neither/],
  ['http://host:123456', /have the form/],
  ['http://host:1x', /include a port/],
  ['http://[::1]', /include a port/],
  ['https://a,b:2380', /neither/],
  ['https://h\u00f6st:2380', /neither/],
  [`https://${'a.'.repeat(130)}b:2380`, /neither/],
  ['https://host:2380\n', /form|port/],
  ['https://0.0.0.0:2380', /forbidden address/],
  ['https://[::]:2380', /forbidden address/],
  ['https://[::ffff:0.0.0.0]:2380', /forbidden address/],
  ['https://224.0.0.1:2380', /forbidden address/],
  ['https://[ff02::1]:2380', /forbidden address/],
  ['https://255.255.255.255:2380', /forbidden address/],
  ['https://169.254.169.254:80', /forbidden address/],
  ['https://[::ffff:169.254.169.254]:80', /forbidden address/],
  ['http://100.100.100.200:80', /forbidden address/],
  ['https://[fe80::1]:2380', /forbidden address/],
  ['https://[febf::1]:2380', /forbidden address/],
  ['https://[fd00:ec2::254]:80', /forbidden address/],
  ['https://[fd20:ce::254]:80', /forbidden address/],
  ['http://168.63.129.16:80', /forbidden address/],
  ['http://192.0.0.192:80', /forbidden address/]
] as const
for (const [input, expectedError] of INVALID_URLS) {
  t.test(`rejects ${JSON.stringify(input)}`, async t => {
    const result = parsePeerUrl(input)
    t.match(result, { ok: false, message: expectedError })
  })
}

t.test('normalizePeerUrl returns an invalid URL unchanged', async t => {
  t.equal(normalizePeerUrl('http://Host'), 'http://Host')
  t.equal(normalizePeerUrl('http://Host:80'), 'http://host:80')
})

const CLUSTER_CASES = [
  ['https://b:2380', ['https://a:2380'], undefined],
  ['http://b:2380', ['https://a:2380'], /use https/],
  ['https://b:2380', ['http://a:2380'], /use http,/],
  ['http://b:2380', ['http://a:2380', 'https://c:2380'], undefined],
  ['http://127.0.0.1:2380', ['http://127.0.0.1:2370'], undefined],
  ['http://127.0.0.1:2380', ['http://localhost:2370'], undefined],
  [
    'http://10.0.0.1:2380',
    ['http://127.0.0.1:2370'],
    /`--peer-url http:\/\/127.0.0.1:PORT`.*"The members are on loopback"/
  ],
  ['http://127.0.0.1:2380', ['http://10.0.0.1:2380'], /loopback/],
  ['http://127.8.9.1:2380', ['http://10.0.0.1:2380'], /loopback/],
  ['http://localhost:2380', ['http://a:2380'], /loopback/],
  ['http://node.localhost.:2380', ['http://a:2380'], /loopback/],
  ['http://[::1]:2380', ['http://a:2380'], /loopback/],
  ['http://[::ffff:7f00:1]:2380', ['http://a:2380'], /loopback/],
  ['http://127.0.0.1:2380', ['http://127.0.0.1:1', 'http://10.0.0.1:2380'], /10\.0\.0\.1 cannot reach/],
  ['https://b:2380', [], undefined],
  ['unix://sock', ['https://a:2380'], undefined],
  ['http://127.0.0.1:2380', ['HTTP://LOCALHOST:2370'], undefined],
  ['https://b:2380', ['unix://sock'], undefined]
] as const
for (const [url, cluster, expectedError] of CLUSTER_CASES) {
  const outcome = expectedError === undefined ? 'accepts' : 'rejects'
  t.test(`${outcome} ${url} in a cluster with peer URLs [${cluster.join(', ')}]`, async t => {
    const error = validatePeerUrlForCluster(url, cluster)
    if (expectedError === undefined) t.equal(error, undefined)
    else t.match(error, expectedError)
  })
}

const ADDRESS_CASES = [
  [['10.0.0.1'], [], undefined],
  [['127.0.0.1', '::1'], [], undefined],
  [[], [], undefined],
  [['10.0.0.1', '169.254.169.254'], [], /forbidden address/],
  [['10.0.0.1'], ['192.0.2.1', '10.0.0.0/8'], undefined],
  [['::ffff:10.0.0.1'], ['10.0.0.0/8'], undefined],
  [['fd00::1'], ['10.0.0.0/8', 'fd00::/8'], undefined],
  [['10.0.0.1', '11.0.0.1'], ['10.0.0.0/8'], /https:\/\/n:2380 .*--peer-cidr.*10\.0\.0\.0\/8/],
  [['127.0.0.1'], ['10.0.0.0/8'], /--peer-cidr/]
] as const
for (const [addresses, ranges, expectedError] of ADDRESS_CASES) {
  const outcome = expectedError === undefined ? 'accepts' : 'rejects'
  t.test(`${outcome} addresses [${addresses.join(', ')}] with --peer-cidr [${ranges.join(', ')}]`, async t => {
    const error = validatePeerAddresses('https://n:2380', addresses, ranges)
    if (expectedError === undefined) t.equal(error, undefined)
    else t.match(error, expectedError)
  })
}

t.test('a node name must be safe to use in --initial-cluster and in logs', async t => {
  const printable = (text: string) => encodeURI(text.replace(/\p{Cs}/u, '?'))
  for (const name of ['a', 'Controller 1', 'caf\u00e9', '\u{1f600}', 'x'.repeat(255)]) {
    t.equal(validateNodeName(name), undefined, printable(name))
  }
  for (const name of ['', 'a=b', 'a,b', 'a\nb', 'a\u0000', 'a\u2028b', '\ud800', 'x'.repeat(256)]) {
    t.type(validateNodeName(name), 'string', printable(name))
  }
})

t.test('a cluster on localhost is refused for its address, whichever scheme the joiner tries', async t => {
  for (const url of ['https://10.0.0.2:2380', 'http://10.0.0.2:2380']) {
    t.match(validatePeerUrlForCluster(url, ['http://localhost:2380']), '--peer-url http://127.0.0.1:PORT')
  }
})

t.test('a URL is plain unless a list, a shell or an environment file could misread it', async t => {
  const plain = [
    'https://10.0.0.1:2380', 'http://Etcd_1.example.:2380', 'https://[2001:db8::1]:2380', 'http://[::ffff:10.0.0.1]:80',
    'unix://peer:0', 'unix://localhost:2100112345', 'unixs:///run/etcd@1/peer.sock'
  ]
  for (const url of plain) t.ok(isPlainUrl(url), url)
  for (const character of ',= \t\n\r\u0085\u2028\u2029"\'\\$`;&|<>(){}*?#~%!\0') {
    t.notOk(isPlainUrl(`https://m1:2380${character}`), encodeURIComponent(character))
  }
  t.notOk(isPlainUrl('https://[fe80::1%25eth0]:2380'))
  t.notOk(isPlainUrl(''))
})

t.test('the remedy for a cluster on loopback has its scheme, and is short enough to be printed in full', async t => {
  const message = validatePeerUrlForCluster('http://10.0.0.1:2380', ['https://127.0.0.1:2380']) ?? ''
  t.match(message, '`--peer-url https://127.0.0.1:PORT`')
  t.ok(message.length <= MAX_DETAIL_LENGTH, `${message.length} characters`)
})
