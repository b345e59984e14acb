/** Keeps k0s on one controller from running or joining. `doctor` and `status` must blame k0s, and not the quorum. */
import t from 'tap'
import type { Test } from 'tap'
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import { buildExecutable } from '../../support/executable.ts'
import {
  blockPeerPort, bootControllers, createToken, eventually, findCommand, INSTALL_LOCKKEEPER, installProtected,
  restartK0s, startCluster, startK0s, stopK0s, unblockPeerPort, UNIT_FILE, waitForEtcdStart, waitForFinding,
  waitForProtection, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'

const JOURNAL = '`journalctl -u k0scontroller`'
const WRONG_ADVICE = /Start k0s|Quorum is lost/

buildExecutable()
const [first, second, third] = await bootControllers(t, 3) as [Controller, Controller, Controller]
await startCluster(first, second)

/** Waits for a finding on the third controller, checks the advice of both commands, and returns the remedy. */
async function expectDiagnosis (t: Test, code: FindingCode): Promise<string> {
  const { remediation } = await waitForFinding(third, code)
  for (const command of ['doctor', 'status']) {
    const { output } = await third.run(`lockkeeper ${command}`)
    t.match(output, JOURNAL, `${command} names the journal`)
    t.notMatch(output, WRONG_ADVICE)
  }
  return remediation
}

/** Avoids `systemctl restart`, because `status` says only that the member is restarting until that turn has expired. */
async function restartWith (config: string): Promise<void> {
  await writeConfig(third, config)
  await stopK0s(third)
  await startK0s(third)
}

async function editUnit (script: string): Promise<void> {
  await third.mustRun(`sed -i '${script}' ${UNIT_FILE} && systemctl daemon-reload`)
}

t.test('a new controller is told to start, and then waits for admission and for its peers', async t => {
  await first.mustRun('lockkeeper pause --yes')
  await blockPeerPort(third)
  await installProtected(third, await createToken(first))
  const { remediation } = await waitForFinding(third, 'K0sStopped')
  await third.mustRun(findCommand(remediation, 'systemctl start'))
  await expectDiagnosis(t, 'K0sJoining')
  await first.mustRun('lockkeeper resume')
  await waitForEtcdStart(third)
  await expectDiagnosis(t, 'K0sJoining')
  await unblockPeerPort(third)
  await waitForProtection(first, second, third)
})

t.test('k0s exits on an invalid configuration', async t => {
  await restartWith('spec: [')
  await expectDiagnosis(t, 'K0sExiting')
})

t.test('k0s runs, but etcd rejects a flag', async t => {
  await restartWith('spec: {storage: {etcd: {extraArgs: {misspelt: "1"}}}}')
  await expectDiagnosis(t, 'K0sNotReady')
  t.notMatch((await third.run(INSTALL_LOCKKEEPER)).output, WRONG_ADVICE)
})

t.test('k0s runs, but kube-apiserver rejects a flag', async t => {
  await restartWith('spec: {api: {extraArgs: {misspelt: "1"}}}')
  await expectDiagnosis(t, 'K0sNotReady')
  await writeConfig(third, 'spec: {}')
  await restartK0s(third)
})

t.test('doctor reports that k0s exits even during the turn of its restart', async t => {
  await waitForProtection(first, second, third)
  await writeConfig(third, 'spec: [')
  await third.mustRun('systemctl restart k0scontroller')
  const { remediation } = await waitForFinding(third, 'K0sExiting')
  t.match(remediation, JOURNAL)
  t.match(await first.run('lockkeeper status'), { output: 'restarting' })
  await writeConfig(third, 'spec: {}')
  await restartK0s(third)
  await waitForProtection(first, second, third)
})

t.test('k0s exits on a misspelt flag, until it hits its start limit', async t => {
  await stopK0s(third)
  await editUnit('/^ExecStart=/s/$/ --misspelt/')
  await startK0s(third)
  await expectDiagnosis(t, 'K0sExiting')
  await editUnit('s/^StartLimitInterval=.*/StartLimitInterval=1h/; s/^StartLimitBurst=.*/StartLimitBurst=1/')
  await eventually('systemd has given up', async () => third.check('systemctl is-failed k0scontroller'))
  const remedy = await expectDiagnosis(t, 'K0sExiting')
  await editUnit('s/ --misspelt//')
  await third.mustRun(`${findCommand(remedy, 'systemctl reset-failed')} && ${findCommand(remedy, 'systemctl start')}`)
  await waitForProtection(third, first, second)
})

t.test('a controller that was reset waits to join with a rejected token', async t => {
  const token = await createToken(first)
  await first.mustRun('k0s kubectl -n kube-system delete secrets --field-selector type=bootstrap.kubernetes.io/token')
  await stopK0s(third)
  await third.mustRun('k0s reset && systemctl daemon-reload && systemctl reset-failed')
  await installProtected(third, token)
  await startK0s(third)
  await expectDiagnosis(t, 'K0sJoining')
})
