/** Breaks a member's host in ways that `doctor` must diagnose there. Requires root, systemd and iproute2. */
import t from 'tap'
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import type { Finding } from '../../../src/api/status/findings.ts'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, readFindings } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'

buildExecutable()

const machines = await bootMachines(t, 4)
const [first, second, third, spare] = machines as [Machine, Machine, Machine, Machine]
const tools = await buildEtcdTools()
for (const machine of machines) {
  await copyBinaries(machine)
  await machine.copy(tools, '/usr/bin/etcdutl')
}
await third.mustRun('mkdir /srv/etcd && mount -t tmpfs -o size=1g,nr_inodes=2000,mode=700 tmpfs /srv/etcd')
await first.mustRun('./lockkeeper install member --init')
const token = (await first.mustRun('lockkeeper token create')).trim()
await second.mustRun(`echo ${token} | ./lockkeeper install member --token-file -`)
await third.mustRun(`echo ${token} | ./lockkeeper install member --token-file - --data-dir /srv/etcd`)

async function diagnose (machine: Machine): Promise<Finding[]> {
  return readFindings(machine, './lockkeeper')
}

async function waitForError (machine: Machine, code: FindingCode, pattern = /./): Promise<Finding> {
  return until(`doctor reports ${code}`, async () => {
    const errors = (await diagnose(machine)).filter(({ severity }) => severity === 'error')
    return errors.find(error => error.code === code && pattern.test(error.message))
  })
}

/** Also prints why Lockkeeper failed, so that the remedy hides no cause other than load. */
async function remedyIgnoredConfig (machine: Machine): Promise<void> {
  const journal = await machine.mustRun('journalctl --unit=etcd | grep --before-context=5 "that worked" | tail -n 6')
  console.error(`Remedying ConfigIgnored on ${machine.name}:\n${journal}`)
  await machine.mustRun('lockkeeper install member')
}

async function waitUntilHealthy (machine: Machine): Promise<void> {
  await until('doctor finds no problem', async () => {
    const findings = await diagnose(machine)
    // On a busy machine, etcd.service may give up on Lockkeeper at any start. The warning lasts until it is remedied.
    if (findings.some(({ code }) => code === 'ConfigIgnored')) await remedyIgnoredConfig(machine)
    return findings.length === 0
  })
}

t.beforeEach(async () => waitUntilHealthy(third))

t.test('reports a disk without space or inodes, even while etcd is down', async t => {
  await third.run('cat /dev/zero > /srv/etcd/filler')
  t.match(await diagnose(third), [{ code: 'DiskSpaceLow', severity: 'error' }])
  await third.run('systemctl stop etcd; rm /srv/etcd/filler; seq -f /srv/etcd/filler%g 2000 | xargs touch')
  t.match(await diagnose(third), [{ code: 'InodesLow', severity: 'error' }, { code: 'EtcdUnavailable' }])
  await third.mustRun('rm /srv/etcd/filler*; systemctl start etcd')
})

t.test('reports a start without Lockkeeper, until the remedy is carried out', async t => {
  const executable = (await third.mustRun('command -v lockkeeper')).trim()
  await third.mustRun(`chmod a-x ${executable}; systemctl restart etcd; chmod a+x ${executable}`)
  const warning = (await diagnose(third)).find(({ code }) => code === 'ConfigIgnored')
  t.match(warning, { severity: 'warning', remediation: /journalctl.*`lockkeeper install member`/ })
  await waitUntilHealthy(third)
})

t.test('names the time limit if Lockkeeper hung before a start', async t => {
  const executable = (await third.mustRun('command -v lockkeeper')).trim()
  await third.mustRun(`mv ${executable} ${executable}.real
    printf '#!/bin/sh\\ntest "$1" = join && exec sleep 60\\nexec ${executable}.real "$@"\\n' > ${executable}
    chmod a+rx ${executable}; systemctl restart etcd; mv ${executable}.real ${executable}`)
  t.match((await diagnose(third)).find(({ code }) => code === 'ConfigIgnored'), { message: 'limit of 10 s' })
  await waitUntilHealthy(third)
})

for (const [code, port] of [['InboundBlocked', 'sport'], ['OutboundBlocked', 'dport']] as const) {
  t.test(`reports ${code} if the member has been reachable in only one direction since it started`, async t => {
    const rule = `ipproto tcp ${port} 2380 to ${first.address} blackhole`
    await third.mustRun(`systemctl stop etcd; ip rule add ${rule}; systemctl start etcd`)
    t.match(await waitForError(third, code), { message: first.name })
    await third.mustRun(`ip rule del ${rule}; systemctl restart etcd`)
  })
}

t.test('reports a firewall that begins to drop a peer\'s connections', async t => {
  const rule = `ipproto tcp sport 2380 to ${first.address} blackhole`
  await third.mustRun(`ip rule add ${rule}`)
  t.match(await waitForError(third, 'InboundBlocked'), { message: first.name })
  await third.mustRun(`ip rule del ${rule}; systemctl restart etcd`)
})

t.test('reports a missing address, and etcd starts by itself when it returns', async t => {
  const [, device, , cidr] = (await third.mustRun(`ip -oneline address show to ${third.address}`)).split(/\s+/)
  await third.mustRun(`ip address del ${cidr} dev ${device}; systemctl restart --no-block etcd`)
  t.match(await waitForError(third, 'AddressMissing'), { remediation: 'install member --peer-url' })
  await third.mustRun(`ip address add ${cidr} dev ${device}`)
  await waitUntilHealthy(third)
})

t.test('quotes etcd\'s fatal error, even without certificates, until etcd has run again', async t => {
  const dropIn = '/etc/systemd/system/etcd.service.d/broken.conf'
  // A stop that interrupts the next start would be the unit's last failure, so postpone that start.
  const settings = '[Service]\nEnvironment=ETCD_MAX_WALS=many\nRestartSec=1h'
  await third.mustRun(`mkdir -p $(dirname ${dropIn}); echo '${settings}' > ${dropIn}`)
  await third.mustRun('systemctl daemon-reload; systemctl restart --no-block etcd')
  await waitForError(third, 'EtcdExited', /ETCD_MAX_WALS/)

  // The sync service would fetch new certificates.
  await third.mustRun('systemctl stop etcd lockkeeper-sync; mv /srv/etcd/pki /srv/etcd/pki.hidden')
  t.match(await diagnose(third), [{ code: 'EtcdExited', message: /ETCD_MAX_WALS/ }, { code: 'CheckIncomplete' }])

  await third.mustRun(`mv /srv/etcd/pki.hidden /srv/etcd/pki; rm ${dropIn}; systemctl daemon-reload`)
  await third.mustRun('systemctl start etcd lockkeeper-sync')
  t.notOk((await diagnose(third)).some(({ code }) => code === 'EtcdExited'), 'not while etcd runs')
  await third.mustRun('systemctl stop etcd')
  t.notOk((await diagnose(third)).some(({ code }) => code === 'EtcdExited'), 'not after a clean stop')
  t.match(await diagnose(third), [{ code: 'EtcdUnavailable', remediation: '`systemctl restart etcd`' }])
  await third.mustRun('systemctl restart etcd')
})

t.test('reports how the etcd of `lockkeeper run` ended, until it runs again', async t => {
  const run = 'systemd-run --collect --unit=node /root/lockkeeper run --dev'
  await spare.mustRun(run)
  await until('the server is ready', async () => spare.mustRun('./lockkeeper health'))
  await spare.mustRun('kill -KILL $(cut -d" " -f1 /var/lib/lockkeeper/member/etcd.pid)')
  t.match(await waitForError(spare, 'EtcdExited'), { message: 'SIGKILL' })
  await spare.run('systemctl stop node')
  await spare.mustRun(run)
  await until('the server is ready again', async () => spare.mustRun('./lockkeeper health'))
  t.notOk((await diagnose(spare)).some(({ code }) => code === 'EtcdExited'))
})
