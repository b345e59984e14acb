/**
 * Follows docs/clients.md with the real kube-apiserver in KUBE_APISERVER_BINARY.
 * Requires root, systemd, iproute2, Go, curl, openssl and dnsmasq.
 */
import { readFile } from 'node:fs/promises'
import t from 'tap'
import { capture } from '../../support/capture.ts'
import { buildExecutable } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { repeatInBackground, until } from '../../support/until.ts'
import { createToken } from '../restore/helpers.ts'
import {
  bootCluster, copyDirectory, followGuide, requireVariable, restartMembers, startDns, updateDns, waitForExpiry
} from './helpers.ts'

const BINARY = requireVariable('KUBE_APISERVER_BINARY')
const DIRECTORY = '/etc/kubernetes/etcd-client'
const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'
const ISSUE = `lockkeeper cert issue kube-apiserver --out ${DIRECTORY} --endpoints https://etcd.example.com:2379`
/** The first kube-apiserver has a name for each member, and the second has one name for all. */
const PORTS = [6443, 6444] as const
const LONG_TIMEOUT_MS = 300_000

buildExecutable()
const { nodes, others } = await bootCluster(t, 4)
const [client, ...replacements] = others as [Machine, ...Machine[]]
const acknowledged: string[] = []
let writeCount = 0

async function request (port: number, path: string, curlFlags = ''): Promise<string> {
  return client.mustRun('curl --silent --show-error --fail-with-body --insecure --max-time 20 ' +
    `--header 'Authorization: Bearer test' ${curlFlags} https://127.0.0.1:${port}${path}`)
}

async function write (port: number): Promise<string> {
  const name = `write-${++writeCount}`
  await request(port, CONFIG_MAPS, `--json '${JSON.stringify({ metadata: { name } })}'`)
  acknowledged.push(name)
  return name
}

async function waitForWrites (): Promise<void> {
  for (const port of PORTS) await until(`port ${port} accepts a write`, async () => write(port), LONG_TIMEOUT_MS)
}

/** Starts a kube-apiserver with the flags in the output of `cert issue`. */
async function startApiServer (port: number, issueOutput: string): Promise<void> {
  const etcdFlags = issueOutput.match(/--etcd-\w+=\S+/g)!.join(' ')
  await client.mustRun(`systemd-run --unit=apiserver-${port} --property=KillSignal=KILL kube-apiserver ${etcdFlags} \\
    --secure-port=${port} --advertise-address=${client.address} --endpoint-reconciler-type=none \\
    --cert-dir=/root/${port} --token-auth-file=/root/tokens --service-account-issuer=test \\
    --service-account-key-file=/root/sa.key --service-account-signing-key-file=/root/sa.key`)
  await until(`port ${port} is ready`, async () => request(port, '/readyz'), LONG_TIMEOUT_MS)
}

async function restartApiServers (): Promise<void> {
  for (const port of PORTS) {
    await client.mustRun(`systemctl restart apiserver-${port}`)
    await until(`port ${port} is ready`, async () => request(port, '/readyz'), LONG_TIMEOUT_MS)
  }
}

/** Writes without retries during `action`, and until twenty more writes have succeeded. Returns the failures. */
async function writeDuring (port: number, action: Promise<unknown>): Promise<string[]> {
  const failures: string[] = []
  let successCount = 0
  const writer = repeatInBackground(async () => {
    await write(port).then(() => successCount++, (error: unknown) => failures.push(String(error)))
  })
  try {
    await action
    const target = successCount + 20
    await until('the writes continue', () => successCount >= target)
  } finally {
    await writer.stop()
  }
  return failures
}

/** Replaces a node as the guide says, and returns the output of the removal. The second is removed from elsewhere. */
async function replaceNode (index: number, replacement: Machine): Promise<string> {
  const old = nodes[index]!
  await replacement.mustRun(`./lockkeeper install member ${await createToken(old)}`)
  nodes[index] = replacement
  await updateDns(client, nodes)
  const output = index === 1
    ? await replacement.mustRun(`lockkeeper member remove --yes ${old.name}`)
    : await old.mustRun('lockkeeper uninstall member')
  await old.cutPower()
  return output
}

await t.test('kube-apiserver starts with the printed flags, once the members have the names', async t => {
  await startDns(client, nodes)
  await client.copy(BINARY, '/usr/bin/kube-apiserver')
  await client.mustRun('openssl genrsa -out sa.key; echo test,test,1,system:masters > tokens')
  t.match(await nodes[0].run(ISSUE), { code: 2, output: 'etcd-san' })
  await startApiServer(PORTS[0], await followGuide('Use names instead of addresses', nodes, {
    async mustRun (script) {
      await copyDirectory(nodes[0], client, DIRECTORY)
      return client.mustRun(script)
    }
  }))
  await startApiServer(PORTS[1], await nodes[0].mustRun(ISSUE))
  await waitForWrites()
})

for (const [index, replacement] of replacements.entries()) {
  await t.test(`at most one write fails while member ${index + 1} is replaced`, async t => {
    const oldUrl = `https://${nodes[index]!.address}:2379`
    const replaced = replaceNode(index, replacement)
    for (const failures of await Promise.all(PORTS.map(async port => writeDuring(port, replaced)))) {
      t.ok(failures.length <= 1, `${failures.length} failed`, { failures })
    }
    t.match(await replaced, `no longer use ${oldUrl}`)
    t.comment(`${acknowledged.length} writes so far`)
  })
}

await t.test('kube-apiserver restarts with its original flags', async t => {
  await restartApiServers()
  await t.resolves(waitForWrites())
})

await t.test('an expiry is reported, and the printed command renews the certificate without a restart', async t => {
  await nodes[0].mustRun(`${ISSUE} --ttl 4m`)
  await copyDirectory(nodes[0], client, DIRECTORY)
  await restartApiServers()
  await nodes[1].mustRun('timeout 300 sh -c "until lockkeeper cert list | grep expiring; do sleep 3; done"')
  const doctor = await nodes[1].run('lockkeeper doctor')
  t.match(doctor, { code: 0, output: /WARNING +\[ClientCertificateExpiring\] .* client kube-apiserver/ })

  await waitForExpiry(client, `${DIRECTORY}/client.crt`)
  await nodes[0].mustRun(capture(/`(lockkeeper cert issue .*?)`/, doctor.output))
  t.match(await nodes[1].mustRun('lockkeeper cert list'), new RegExp(`kube-apiserver +valid .* ${nodes[0].name} `))
  await restartMembers(nodes)
  await t.rejects(write(PORTS[0]), 'the expired copy fails once etcd has restarted')
  await copyDirectory(nodes[0], client, DIRECTORY)
  await t.resolves(waitForWrites())
})

await t.test('the timer reissues the certificate, also after a power cut', async t => {
  const readKey = async (): Promise<string> => readFile(nodes[0].toDiskPath(`${DIRECTORY}/client.key`), 'utf8')
  await followGuide('Renew on a timer', nodes)
  await nodes[0].cutPower()
  const before = await readKey()
  await nodes[0].boot()
  await t.resolves(until('the key is new', async () => await readKey() !== before, LONG_TIMEOUT_MS))
  await copyDirectory(nodes[0], client, DIRECTORY)
})

await t.test('a renewal that fails leaves its unit failed, until it is started again', async t => {
  const unit = 'kube-apiserver-etcd-cert'
  await nodes[0].mustRun(`systemctl start ${unit} && mount --bind --read-only ${DIRECTORY} ${DIRECTORY}`)
  await nodes[0].run(`systemctl start ${unit}`)
  t.ok(await nodes[0].check(`systemctl is-failed ${unit}`))
  await nodes[0].mustRun(`umount ${DIRECTORY} && systemctl start ${unit}`)
  t.notOk(await nodes[0].check(`systemctl is-failed ${unit}`))
})

await t.test('kube-apiserver keeps its access with authentication, and has lost no write', async t => {
  await followGuide('Confine a client', nodes)
  await waitForWrites()
  const stored = await request(PORTS[0], CONFIG_MAPS)
  t.same(acknowledged.filter(name => !stored.includes(`"${name}"`)), [])
})

await t.test('without quorum, a certificate is issued, and a removal says why it waits', async t => {
  await client.cutPower()
  await waitForVoters(nodes[0], 3)
  for (const node of nodes.slice(1)) await node.cutPower()
  t.match(await nodes[0].run(ISSUE), { code: 0, output: /cannot record.*Issued/s })
  t.match(await nodes[0].run('lockkeeper cert list'), { code: 0, output: /out of date.*kube-apiserver/s })
  for (const command of [`member remove --yes ${nodes[2].name}`, 'uninstall member']) {
    t.match(await nodes[0].run(`lockkeeper ${command} --timeout 15s`), { code: 1, output: /waiting: .*quorum/ })
  }
})
