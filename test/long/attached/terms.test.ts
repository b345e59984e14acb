/**
 * Joins a third member to clusters with every combination of TLS, authentication and reach. Follows any remedy that
 * the joiner prints, and then compares what an old and the new member do for the same clients.
 * Requires root, iproute2, curl, and Go to build etcd 3.5.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { findTestEtcd } from '../../support/etcd.ts'
import { buildEtcd } from '../../support/etcd-releases.ts'
import type { Host } from '../../support/hosts.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { createSite, describeOutcome, joinFollowingRemedies, readAccessFindings, startTheirCluster } from './site.ts'
import { curl, KEY, listClientOptions, ROOT_LOGIN, VALUE } from './their-etcd.ts'
import type { Setup } from './their-etcd.ts'

const SECURITIES = ['http', 'tls', 'mutual-tls'] as const

const site = await createSite(t)
const { first, newcomer, outsider, pkiDir } = site

const setups: Setup[] = SECURITIES.flatMap(clients => SECURITIES.flatMap(peers => [false, true].flatMap(hasAuth => {
  return (['network', 'loopback'] as const).map(reach => ({ clients, peers, hasAuth, reach }))
})))
setups.push(
  { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'plain-loopback' },
  { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'plain-loopback', isUnverified: true },
  { clients: 'tls', peers: 'http', hasAuth: true, reach: 'plain-loopback' },
  { clients: 'http', peers: 'http', hasAuth: false, reach: 'network', servesV2: true },
  { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'network', servesV2: true }
)

/** Lockkeeper's defaults give both ports the same security, and no v2 API. */
function matchesDefaults ({ clients, peers, reach, servesV2 = false }: Setup): boolean {
  return clients === peers && clients !== 'tls' && reach !== 'plain-loopback' && !servesV2
}

for (const setup of setups) {
  const { clients, servesV2 = false } = setup
  t.test(Object.entries(setup).map(entry => entry.join('=')).join(' '), async t => {
    const binary = servesV2 ? await buildEtcd('3.5.33') : await findTestEtcd()
    const serverDir = await startTheirCluster(t, site, setup, { binary })
    const token = await first.mustRun('token', 'create', `--data-dir=${serverDir}`)
    const memberDir = await temporaryDirectory(t)
    const { joiner, flags } = await joinFollowingRemedies(t, newcomer, { memberDir, token, binary })
    t.equal(flags.length === 0, matchesDefaults(setup), `the remedy is: ${flags.join(' ')}`)
    t.same(joiner.events('warning'), [])

    const expected = await sendRequests(setup, first)
    t.same(await sendRequests(setup, newcomer), expected)
    t.ok(Object.entries(expected).some(([request, outcome]) => request.startsWith('client') && outcome === 'served'))

    await checkDoctor(t, first, serverDir)
    await checkDoctor(t, newcomer, memberDir)
    if (clients !== 'http') {
      await rm(join(memberDir, 'pki', 'server.crt'))
      await newcomer.mustRun('member', 'sync', `--data-dir=${memberDir}`)
      t.same(await sendRequests(setup, newcomer), expected, 'after a renewal')
    }
    t.match(await newcomer.mustRun('leave', `--data-dir=${memberDir}`), 'left the cluster')
    t.notMatch(await first.mustRun('member', 'list', `--data-dir=${serverDir}`), newcomer.name)
  })
}

const WILDCARD_CASES = [
  // The server cannot read the command line of the member on the other host.
  { reach: 'loopback', isHidden: false, warnings: ['ClientTermsDiffer'] },
  { reach: 'network', isHidden: false, warnings: [] },
  { reach: 'loopback', isHidden: true, warnings: ['ClientTermsDiffer'] },
  { reach: 'network', isHidden: true, warnings: [] }
] as const

for (const { reach, isHidden, warnings } of WILDCARD_CASES) {
  t.test(`members that advertise the wildcard address: reach=${reach} isHidden=${String(isHidden)}`, async t => {
    const setup: Setup = { clients: 'http', peers: 'http', hasAuth: false, reach }
    const flags = ['--advertise-client-urls=http://0.0.0.0:2379']
    const serverDir = await startTheirCluster(t, site, setup, { flags, isHidden })
    const token = await first.mustRun('token', 'create', `--data-dir=${serverDir}`)
    const { joiner } = await joinFollowingRemedies(t, newcomer, { memberDir: await temporaryDirectory(t), token })
    t.same(joiner.events('warning').map(({ code }) => code), warnings)
    t.same(await sendRequests(setup, newcomer), await sendRequests(setup, first))
  })
}

/** Sends the same requests as an outsider, a local user and a rightful client, with and without TLS. */
async function sendRequests (setup: Setup, member: Host): Promise<Record<string, string>> {
  const senders = [
    { name: 'outsider', host: outsider, address: member.address, isRightful: false },
    { name: 'local user', host: member, address: '127.0.0.1', isRightful: false },
    { name: 'client on the network', host: outsider, address: member.address, isRightful: true },
    { name: 'client on loopback', host: member, address: '127.0.0.1', isRightful: true }
  ]
  const outcomes: Record<string, string> = {}
  for (const { name, host, address, isRightful } of senders) {
    for (const scheme of ['http', 'https']) {
      const url = `${scheme}://${address}:2379`
      const options = isRightful ? listClientOptions(setup, pkiDir) : ['--insecure']
      const read = readKey(host, url, options, { logsIn: isRightful && setup.hasAuth })
      outcomes[`${name}, ${scheme}`] = await describeOutcome(read)
      outcomes[`v2 for ${name}, ${scheme}`] = await describeOutcome(curl(host.exec, `${url}/v2/keys`, options))
    }
  }
  return outcomes
}

async function readKey (
  { exec }: Host, url: string, options: readonly string[], { logsIn }: { readonly logsIn: boolean }
): Promise<void> {
  const login = logsIn ? await curl(exec, `${url}/v3/auth/authenticate`, options, ROOT_LOGIN) : '{}'
  const { token = '' } = JSON.parse(login) as { token?: string }
  const headers = logsIn ? ['--header', `Authorization: ${token}`] : []
  const response = await curl(exec, `${url}/v3/kv/range`, [...options, ...headers], { key: KEY })
  if (!response.includes(VALUE)) throw new Error(`the key is missing: ${response}`)
}

async function checkDoctor (t: Test, host: Host, dataDir: string): Promise<void> {
  t.same(await readAccessFindings(host, dataDir), [], `doctor passes on ${host.name}`)
}
