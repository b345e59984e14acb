/**
 * Joins a third member to clusters that restrict access with etcd's flags. Follows the remedy that the joiner prints,
 * and then sends the same requests to an old and the new member. Requires root, iproute2, nftables, curl and openssl.
 */
import { execFileSync } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import t from 'tap'
import type { Host } from '../../support/hosts.ts'
import { temporaryDirectory } from '../../support/server.ts'
import {
  createSite, describeOutcome, joinFollowingRemedies, readAccessFindings, startTheirCluster, stopAtTeardown
} from './site.ts'
import { curl, KEY, ROOT_LOGIN } from './their-etcd.ts'
import type { Setup } from './their-etcd.ts'

const MUTUAL: Setup = { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'network' }
const PLAIN: Setup = { clients: 'http', peers: 'http', hasAuth: false, reach: 'network' }

const site = await createSite(t)
const { first, second, newcomer, outsider, pkiDir } = site
const publicAddress = ({ address }: Host): string => address.replace(/\d+$/, '1$&')
for (const host of [first, second, newcomer, outsider]) {
  await host.setHostsEntries({ db3: newcomer.address })
  await host.addAddress(`${publicAddress(host)}/32`, 'scope', 'link')
}

await mkdir(`${pkiDir}/own`)
execFileSync('sh', ['-ec', `
  issue () {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $1-key.pem -out $1.pem -subj $2 \\
      -days 365 -CA ca.pem -CAkey ca-key.pem -addext basicConstraints=CA:FALSE -addext subjectAltName=$3
  }
  for name in root revoked; do issue $name /CN=$name IP:${outsider.address}; done
  issue etcd /CN=etcd DNS:client,IP:127.0.0.1,IP:${first.address},IP:${second.address},IP:${outsider.address}
  issue own/server /CN=etcd DNS:client,IP:127.0.0.1,IP:${newcomer.address}
  cp ca.pem own
  printf '%s\\n' '[ca]' default_ca=ca database=index crlnumber=number default_md=sha256 default_crl_days=30 > ca.cnf
  touch index
  echo 01 > number
  sign='openssl ca -config ca.cnf -cert ca.pem -keyfile ca-key.pem'
  $sign -revoke revoked.pem
  $sign -gencrl | openssl crl -outform DER -out crl.der
  openssl genrsa -out jwt.key`], { cwd: pkiDir, stdio: 'pipe' })

type Request = (member: Host) => Promise<unknown>

interface Case {
  readonly setup: Setup
  readonly flags?: readonly string[]
  readonly isHidden?: boolean
  readonly isEmpty?: boolean
  /** The options of `join`. */
  readonly options?: readonly string[]
  /** The codes of the joiner's warnings. */
  readonly warnings?: readonly string[]
  /** The requests that both members must serve. */
  readonly served: readonly Request[]
  /** The requests that neither may serve. */
  readonly denied: readonly Request[]
}

function presenting (name: string): string[] {
  return ['--cacert', `${pkiDir}/ca.pem`, '--cert', `${pkiDir}/${name}.pem`, '--key', `${pkiDir}/${name}-key.pem`]
}

/** `HOST` and `PUBLIC` in the URL stand for a member's addresses. */
function request (url: string, options: readonly string[] = [], body?: object): (member: Host) => Promise<string> {
  return async member => {
    const target = url.replace('HOST', member.address).replace('PUBLIC', publicAddress(member))
    return curl(outsider.exec, target, ['--http1.1', ...options], body)
  }
}

const read = (scheme: string, ...options: string[]): Request =>
  request(`${scheme}://HOST:2379/v3/kv/range`, options, { key: KEY })
/** With --client-cert-allowed-hostname, etcd's JSON gateway cannot connect to its own member. */
const useClientPort = (name: string): Request => request('https://HOST:2379/version', presenting(name))
const usePeerPort = (name: string): Request => request('https://HOST:2380/members', presenting(name))

async function readWithOtherMembersToken (member: Host): Promise<unknown> {
  const login = await request('http://HOST:2379/v3/auth/authenticate', [], ROOT_LOGIN)(second)
  const { token } = JSON.parse(login) as { token: string }
  return read('http', '--header', `Authorization: ${token}`)(member)
}

function readFromOrigin (origin: string): Request {
  return async member => {
    const response = await request('http://HOST:2379/version', ['--include', '--header', `Origin: ${origin}`])(member)
    if (!response.includes('Access-Control-Allow-Origin')) throw new Error('a browser would hide the response')
  }
}

const PRIVATE_NETWORK: Case = {
  setup: PLAIN,
  options: ['--peer-url=http://db3:2380'],
  served: [read('http'), request('http://HOST:2380/members')],
  denied: [request('http://PUBLIC:2379/version'), request('http://PUBLIC:2380/members')]
}

const CASES: Record<string, Case> = {
  'revocation lists': {
    setup: MUTUAL,
    flags: [`--client-crl-file=${pkiDir}/crl.der`, `--peer-crl-file=${pkiDir}/crl.der`],
    served: [read('https', ...presenting('root')), usePeerPort('root')],
    denied: [read('https', ...presenting('revoked')), usePeerPort('revoked')]
  },
  'allowed common names of peers': {
    setup: MUTUAL,
    flags: ['--peer-cert-allowed-cn=etcd,lockkeeper-member'],
    served: [usePeerPort('etcd')],
    denied: [usePeerPort('root')]
  },
  'allowed host names': {
    setup: { ...MUTUAL, lacksCaKey: true },
    flags: ['--client-cert-allowed-hostname=client', '--peer-cert-allowed-hostname=client'],
    options: [`--cert-dir=${pkiDir}/own`],
    isEmpty: true,
    served: [useClientPort('client'), usePeerPort('etcd')],
    denied: [useClientPort('root'), usePeerPort('root')]
  },
  'a trusted CA whose certificates do not log in': {
    setup: { ...MUTUAL, hasAuth: true },
    flags: ['--client-cert-auth=false'],
    served: [request('https://HOST:2379/v3/auth/authenticate', presenting('root'), ROOT_LOGIN)],
    denied: [read('https', ...presenting('root')), request('https://HOST:2379/version', ['--insecure'])]
  },
  'a minimum TLS version': {
    setup: MUTUAL,
    flags: ['--tls-min-version=TLS1.3'],
    served: [read('https', ...presenting('client'))],
    denied: [read('https', ...presenting('client'), '--tls-max', '1.2')]
  },
  'a maximum TLS version and cipher suites': {
    setup: MUTUAL,
    flags: ['--tls-max-version=TLS1.2', '--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256'],
    served: [read('https', ...presenting('client'))],
    denied: [
      read('https', ...presenting('client'), '--tlsv1.3'),
      read('https', ...presenting('client'), '--ciphers', 'ECDHE-ECDSA-AES256-GCM-SHA384')
    ]
  },
  'allowed origins and Host headers': {
    setup: PLAIN,
    flags: ['--cors=http://app.example:80', `--host-whitelist=127.0.0.1,${first.address},${second.address}`],
    served: [read('http'), readFromOrigin('http://app.example:80')],
    denied: [read('http', '--header', 'Host: evil.example'), readFromOrigin('http://evil.example:80')]
  },
  'JSON web tokens': {
    setup: { ...PLAIN, hasAuth: true },
    flags: [`--auth-token=jwt,priv-key=${pkiDir}/jwt.key,sign-method=RS256`, '--auth-token-ttl=600', '--bcrypt-cost=4'],
    served: [readWithOtherMembersToken],
    denied: [read('http')]
  },
  'a private network, and a peer URL with a name': PRIVATE_NETWORK,
  'the same if the members\' flags are hidden': { ...PRIVATE_NETWORK, isHidden: true }
}

function testCase (name: string, { setup, options, served, denied, warnings = [], ...cluster }: Case): void {
  t.test(name, async t => {
    const serverDir = await startTheirCluster(t, site, setup, cluster)
    const token = await first.mustRun('token', 'create', `--data-dir=${serverDir}`)
    const memberDir = await temporaryDirectory(t)
    const { joiner, flags } = await joinFollowingRemedies(t, newcomer, { memberDir, token, options })
    t.not(flags.length, 0, `the remedy is: ${flags.join(' ')}`)
    t.same(joiner.events('warning').map(({ code }) => code), warnings)

    for (const member of [first, newcomer]) {
      for (const send of served) t.equal(await describeOutcome(send(member)), 'served', `${member.name} serves`)
      for (const send of denied) t.not(await describeOutcome(send(member)), 'served', `${member.name} denies`)
    }
    t.same(await readAccessFindings(first, serverDir), [])
    t.same(await readAccessFindings(newcomer, memberDir), [])
    t.match(await newcomer.mustRun('leave', `--data-dir=${memberDir}`), 'left the cluster')
  })
}

for (const [name, testedCase] of Object.entries(CASES)) testCase(name, testedCase)

t.test('an explicit difference is reported by the joiner and by `doctor`, and sets no precedent', async t => {
  const serverDir = await startTheirCluster(t, site, MUTUAL, { flags: [`--client-crl-file=${pkiDir}/crl.der`] })
  const env = { LOCKKEEPER_TOKEN: await first.mustRun('token', 'create', `--data-dir=${serverDir}`) }
  const args = [`--data-dir=${await temporaryDirectory(t)}`, '--', '--client-crl-file=']
  const joiner = stopAtTeardown(t, newcomer.startJoiner(args, env))
  await joiner.waitForEvent('voter')
  t.match(joiner.events('warning'), [{ code: 'AccessFlagsDiffer', message: /--client-crl-file/ }])
  t.match(await readAccessFindings(first, serverDir), [{ message: /--client-crl-file: .*host-3 has ''/ }])
  t.match(await outsider.startJoiner(['--check'], env).waitForEvent('error'), { code: 'AccessFlagsDiffer' })
})

// The host stays behind NAT, so this comes last.
t.test('the new host moves behind NAT', async () => newcomer.moveBehindNat())
testCase('a peer URL whose address belongs to a router', {
  setup: MUTUAL,
  options: [`--peer-url=https://${newcomer.address}:2380`],
  served: [read('https', ...presenting('client')), usePeerPort('etcd')],
  denied: [],
  warnings: ['AddressNotLocal']
})
