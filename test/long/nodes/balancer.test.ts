/**
 * Follows "Load balancers" in docs/cluster.md, and breaks the paths of joiners and clients. Requires root, systemd,
 * iproute2, nftables, keepalived and HAProxy.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { decodeJoinToken, encodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import { urlHost } from '../../../src/lib/net.ts'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import { bootMachines, copyBinaries, readFindings, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { createToken } from '../install/helpers.ts'

buildExecutable()

const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
const [first, second, third] = machines
const virtualAddress = first.address.replace(/\d+$/, '200')
const externalUrl = `https://${virtualAddress}:19443`

async function followRecipe (machine: Machine): Promise<void> {
  for (const name of ['keepalived.conf', 'haproxy.cfg']) {
    const content = (await readFile(join(REPO_ROOT, 'deploy/keepalived', name), 'utf8'))
      .replace(/10\.0\.0\.(\d+)/g, (_, host: string) => machines[Number(host) - 1]?.address ?? virtualAddress)
    await machine.mustRun(`echo ${btoa(content)} | base64 --decode > ${name}`)
  }
  const guide = await readFile(join(REPO_ROOT, 'docs/cluster.md'), 'utf8')
  await machine.mustRun(`set -e; ${/^cp keepalived[^`]+/m.exec(guide)?.[0] ?? 'false'}`)
}

/** Makes keepalived fail over to a machine, by stopping HAProxy on the others for a while. */
async function moveAddressTo (target: Machine): Promise<void> {
  for (const machine of machines) await machine.mustRun(`systemctl ${machine === target ? 'start' : 'stop'} haproxy`)
  for (const machine of machines) {
    await until(`only ${target.name} has the address`, async () =>
      await machine.check(`ip address | grep -F ${virtualAddress}/`) === (machine === target))
  }
}

/** Returns the findings on the paths of joiners and clients. */
async function readAccessFindings (machine: Machine): Promise<string[]> {
  const findings = (await readFindings(machine)).filter(({ code }) => code.endsWith('Unreachable'))
  return findings.map(({ severity, code }) => `${severity} ${code}`)
}

await t.test('no member takes the virtual address, although each is installed while it has it', async t => {
  for (const machine of machines) {
    await copyBinaries(machine)
    await followRecipe(machine)
  }
  await moveAddressTo(first)
  await first.mustRun(`./lockkeeper install member --init --external-url ${externalUrl}`)
  const decoded = decodeJoinToken(await createToken(first))
  if (!decoded.ok) throw new Error(decoded.message)
  // Without the other URLs, a joiner has to use the load balancer.
  const token = encodeJoinToken({ ...decoded.token, fallbackServers: [] })
  for (const machine of [second, third]) {
    await moveAddressTo(machine)
    await machine.mustRun(`./lockkeeper install member --timeout 2m ${token}`)
  }
  const { members } = await readMachineStatus(first)
  t.same(members.flatMap(({ peerURLs }) => peerURLs.map(urlHost)).sort(), machines.map(({ address }) => address))
})

await t.test('the cluster and its load balancer return after a power failure', async t => {
  await Promise.all(machines.map(async machine => machine.reboot()))
  await waitForVoters(first, 3)
  await t.resolves(until('doctor reaches every URL', async () => (await readAccessFindings(first)).length === 0))
})

await t.test('doctor reports ports that a firewall closes', async t => {
  await second.mustRun(`nft 'table inet fw { chain in { type filter hook input priority 0
    iifname != lo tcp dport { 2379, 9443 } drop; }; }'`)
  t.same(await readAccessFindings(first), ['warning ClientUrlUnreachable', 'warning JoinApiUnreachable'])
  await second.mustRun('nft delete table inet fw')
  t.same(await readAccessFindings(first), [])
})

await t.test('doctor reports a load balancer that terminates TLS', async t => {
  await third.mustRun(`cd /etc/haproxy
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=balancer -keyout own.pem.key -out own.pem
    sed -i 's|bind .*|& ssl crt /etc/haproxy/own.pem|; s|default-server|& ssl|' haproxy.cfg
    systemctl restart haproxy`)
  await moveAddressTo(third)
  t.same(await readAccessFindings(first), ['error JoinApiUnreachable'])
  await followRecipe(third)
  await moveAddressTo(third)
  t.same(await readAccessFindings(first), [])
})

await t.test('a node whose API port is in use is installed as the error says', async t => {
  await second.mustRun(`./lockkeeper uninstall member
    printf 'listen other\\nbind :9443\\n' > other.cfg; systemd-run haproxy -f /root/other.cfg`)
  await until('the port is in use', async () => second.check('ss -ltn | grep :9443'))
  const install = `./lockkeeper install member --rejoin ${await createToken(first)}`
  const { output } = await second.run(install)
  const [, show = 'false', line = '', file = ''] = /`(ss .*?)`.*`(listen: .*?)` in (\S+),/.exec(output) ?? []
  t.match(await second.mustRun(show), 'haproxy')
  await second.mustRun(`mkdir -p /etc/lockkeeper; echo '${line}' >> ${file}; ${install}`)
  await second.reboot()
  await waitForVoters(first, 3)
  await t.resolves(until('its server is ready', async () => second.mustRun('lockkeeper health')))
})

await t.test('without quorum and with the first server down, both configurations pass on the 503', async t => {
  // The second node's server has moved to another port.
  const names = `${first.address} lockkeeper1\\n${third.address} lockkeeper2\\n`
  const example = (await readFile(join(REPO_ROOT, 'deploy/haproxy.cfg'), 'utf8')).replace('bind :9443', 'bind :29443')
  await first.mustRun(`printf '${names}' >> /etc/hosts; echo ${btoa(example)} | base64 --decode > example.cfg
    systemd-run haproxy -f /root/example.cfg`)
  await moveAddressTo(first)
  await first.mustRun('systemctl stop lockkeeper etcd')
  await second.mustRun('systemctl stop lockkeeper etcd')
  for (const url of [`https://${first.address}:29443`, externalUrl]) {
    const readStatuses = async (): Promise<string> =>
      second.mustRun(`for n in 1 2 3 4; do curl -k -s -o /dev/null -w '%{http_code} ' ${url}/readyz || true; done`)
    await until(`${url} returns 503`, async () => (await readStatuses()).trim() === '503 503 503 503')
    // By now, the health checks have taken every server out of the ready ones.
    await second.mustRun('sleep 5')
    t.equal((await readStatuses()).trim(), '503 503 503 503', url)
  }
})
