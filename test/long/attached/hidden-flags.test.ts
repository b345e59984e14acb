/**
 * Installs members beside an etcd that is configured through the environment or a YAML file, whose access flags only
 * a server on its host can read. Requires root, iproute2, systemd and curl.
 */
import { join } from 'node:path'
import t from 'tap'
import { stringify } from 'yaml'
import { parseFlags } from '../../../src/etcd/flags.ts'
import { formatEnvFile } from '../../../src/member/state/env-file.ts'
import { bootMachines, copyBinaries, flushTree, readFindings } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { buildRelease, createToken, install, snapshotHost } from '../install/helpers.ts'
import { findRemedy, listClientOptions, listEtcdFlags, listServerFlags, writePki } from './their-etcd.ts'
import type { Setup } from './their-etcd.ts'

const SETUP: Setup = { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'network' }
const PKI_DIR = '/etc/their-pki'
const RECORD_STEP = 'record the access flags'

buildRelease()
const machines = await bootMachines(t, 4)
const [theirs, second, third, fourth] = machines as [Machine, Machine, Machine, Machine]
const pkiDir = await temporaryDirectory(t)
await writePki(pkiDir, [theirs])
for (const machine of machines) await copyBinaries(machine)
await theirs.mustRun(`mkdir ${PKI_DIR}`)
for (const name of ['ca', 'etcd', 'client'].flatMap(pair => [`${pair}.pem`, `${pair}-key.pem`])) {
  await theirs.copy(join(pkiDir, name), join(PKI_DIR, name))
}
await flushTree(theirs, PKI_DIR)

const theirFlags = parseFlags([
  ...listEtcdFlags(SETUP, theirs, [theirs], PKI_DIR), '--data-dir=/var/lib/etcd', '--tls-min-version=TLS1.3'
])

async function restartTheirEtcd (directives: string, config: string): Promise<void> {
  await theirs.mustRun(`cat > /etc/etcd.conf << 'END'\n${config}\nEND`)
  await theirs.mustRun(`cat > /etc/systemd/system/etcd.service << 'END'\n[Service]\nType=notify\n${directives}\nEND`)
  await theirs.mustRun('systemctl daemon-reload && systemctl restart etcd')
}

async function serves ({ address }: Machine, tlsVersion: string): Promise<boolean> {
  const options = listClientOptions(SETUP, PKI_DIR).join(' ')
  const url = `https://${address}:2379/version`
  const { code } = await theirs.run(`curl --fail --max-time 20 ${options} --tls-max ${tlsVersion} ${url}`)
  return code === 0
}

async function listDifferences (machine: Machine): Promise<string[]> {
  return (await readFindings(machine)).filter(({ code }) => code === 'AccessFlagsDiffer').map(({ message }) => message)
}

t.test('flags from the environment are compared, and the remedy survives a power cut', async t => {
  await restartTheirEtcd('EnvironmentFile=/etc/etcd.conf\nExecStart=/usr/bin/etcd', formatEnvFile(theirFlags))
  const serverFlags = listServerFlags(SETUP, PKI_DIR).join(' ')
  t.match(await theirs.mustRun(`./lockkeeper install server --verbose ${serverFlags} 2>&1`), RECORD_STEP)
  t.notMatch(await theirs.mustRun('lockkeeper install server --verbose 2>&1'), RECORD_STEP, 'a rerun changes nothing')

  for (const machine of [second, third]) {
    const args = `member ${await createToken(theirs)}`
    const before = await snapshotHost(machine)
    const { code, last } = await install(machine, args)
    t.match({ code, last }, { code: 2, last: { code: 'AccessFlagsDiffer' } })
    t.equal(await snapshotHost(machine), before)
    const remedied = await install(machine, `${args} -- ${findRemedy(last?.message ?? '')?.join(' ')}`)
    t.equal(remedied.code, 0)
    t.notMatch(remedied.output, 'AccessFlags')
  }
  await third.reboot()
  for (const machine of [theirs, third]) {
    await until(`${machine.name} serves`, async () => serves(machine, '1.3'))
    t.notOk(await serves(machine, '1.2'))
  }
  t.same(await listDifferences(theirs), [])
})

t.test('a later change in a YAML file is reported until every member has it', async t => {
  const tls = {
    'cert-file': `${PKI_DIR}/etcd.pem`, 'key-file': `${PKI_DIR}/etcd-key.pem`, 'trusted-ca-file': `${PKI_DIR}/ca.pem`
  }
  // etcd ignores `client-cert-auth` at the top level, so this turns it off.
  const config = { ...Object.fromEntries(theirFlags), 'client-transport-security': tls, 'peer-transport-security': tls }
  await restartTheirEtcd('ExecStart=/usr/bin/etcd --config-file=/etc/etcd.conf', stringify(config))

  const dryRun = `member --dry-run ${await createToken(theirs)} -- --tls-min-version=TLS1.3`
  // The server caches what it has observed.
  const refusal = await until('a joiner compares the new flags, without another install', async () => {
    return findRemedy((await install(fourth, dryRun)).last?.message ?? '')
  })
  t.match(await listDifferences(theirs), ['--client-cert-auth'])
  t.same(refusal, ['--client-cert-auth=false'])
  await until('the server has renewed the record', async () => (await listDifferences(second)).length > 0)
  t.match(await listDifferences(second), ['--client-cert-auth'])

  for (const machine of [second, third]) await machine.mustRun('lockkeeper install member -- --client-cert-auth=false')
  await until('the members agree', async () => (await listDifferences(theirs)).length === 0)

  await t.test('status and doctor report a record that the server cannot renew', async t => {
    const dropIn = '/etc/systemd/system/lockkeeper.service.d/zz-restricted.conf'
    await theirs.mustRun(`printf '[Service]\\nCapabilityBoundingSet=~CAP_SYS_PTRACE\\n' > ${dropIn}
      systemctl daemon-reload && systemctl restart lockkeeper && sleep 2 && systemctl restart etcd`)
    await until('a joiner rejects the record', async () => {
      return (await install(fourth, dryRun)).last?.code === 'AccessFlagsUnknown'
    })
    t.match(await theirs.mustRun('lockkeeper status'), /Admission: blocked.*AccessFlagsUnknown.*install server/s)
    t.ok((await readFindings(theirs)).some(({ code }) => code === 'AccessFlagsUnknown'))
    await theirs.mustRun('lockkeeper install server')
    t.notMatch(await theirs.mustRun('lockkeeper status'), 'AccessFlagsUnknown')
    await theirs.mustRun(`rm ${dropIn} && systemctl daemon-reload && systemctl restart lockkeeper`)
  })

  await t.test('an unrecognized TLS key makes the recorded flags unknown', async () => {
    await theirs.mustRun('echo \'ClientTLSInfo: { ServerName: etcd }\' >> /etc/etcd.conf && systemctl restart etcd')
    await theirs.mustRun('lockkeeper install server')
    await until('a joiner cannot compare the flags', async () => {
      const { last } = await install(fourth, `${dryRun} --client-cert-auth=false`)
      return last?.code === 'AccessFlagsUnknown' && last.message.includes('cannot be read')
    })
  })
})

t.test('a relative path is refused, because the service would not find it', async t => {
  t.match(await install(third, 'member -- --auth-token=jwt,priv-key=../etc/passwd'), { code: 2, output: 'absolute' })
})

t.test('the dry run of an adoption prints the flags that the member would lose', async t => {
  const pairs = ['', 'peer-'].map(port => {
    return `--${port}cert-file=${PKI_DIR}/etcd.pem --${port}key-file=${PKI_DIR}/etcd-key.pem ` +
      `--${port}trusted-ca-file=${PKI_DIR}/ca.pem`
  })
  const { output } = await install(theirs, `member --dry-run ${await createToken(theirs)} -- ${pairs.join(' ')}`)
  t.match(output, 'append: -- --tls-min-version=TLS1.3')
})
