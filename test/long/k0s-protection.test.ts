/** Removes a k0s controller's protection in every known way. `doctor` must fail, and its remedy must work. */
import t from 'tap'
import type { Test } from 'tap'
import type { ProtectionReason, ProtectionStatus } from '../../src/api/schemas.ts'
import type { Finding } from '../../src/status/findings.ts'
import { decodeJoinToken, listServers } from '../../src/tokens/join-token.ts'
import { buildExecutable, EXECUTABLE } from '../support/executable.ts'
import { bootMachines, readMachineStatus, startFakeK0s, waitForK0s } from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { until } from '../support/until.ts'

const REMEDY = 'lockkeeper install server --k0s'
const DROP_FLAG = 'k0s install controller --force --disable-components=helm'
const REMOVE_GUARD = 'rm -r /etc/systemd/system/k0scontroller.service.d && systemctl daemon-reload'

interface DoctorResult {
  readonly code: number
  readonly findings: readonly Finding[]
  readonly protection: ProtectionStatus
}

buildExecutable()
const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
const [first, second, third] = machines

/** Runs `doctor` on `observer` until it reports `reason` for `subject`. */
async function waitForReason (observer: Machine, subject: Machine, reason: ProtectionReason): Promise<DoctorResult> {
  return until(`${observer.name} reports ${reason} for ${subject.name}`, async () => {
    const { code, output } = await observer.run('lockkeeper doctor --json 2> /dev/null')
    const result = { ...JSON.parse(output) as DoctorResult, code }
    if (result.protection.controllers.find(({ name }) => name === subject.name)?.reason === reason) return result
    throw new Error(output)
  })
}

async function expectError (t: Test, observer: Machine, subject: Machine, reason: ProtectionReason): Promise<void> {
  const { code, findings } = await waitForReason(observer, subject, reason)
  t.equal(code, 1, `doctor fails on ${observer.name}`)
  t.ok(findings.some(({ severity, message, remediation }) =>
    severity === 'error' && message.includes(subject.name) && remediation.includes(`\`${REMEDY}\``)))
}

async function applyRemedy (subject: Machine): Promise<void> {
  await subject.mustRun(`./${REMEDY}`)
  for (const observer of [subject, first]) await waitForReason(observer, subject, 'Verified')
}

async function expectAllProtected (t: Test): Promise<void> {
  t.match(await until('doctor passes', async () => first.mustRun('lockkeeper doctor')), /Protected: 3 of 3/)
}

/** Checks that a bypass on the second controller is visible there and elsewhere, and that the remedy removes it. */
async function expectDetectionAndRepair (t: Test, reason: ProtectionReason): Promise<void> {
  for (const observer of [second, first]) await expectError(t, observer, second, reason)
  await applyRemedy(second)
  await expectAllProtected(t)
}

async function restartK0s (machine: Machine): Promise<void> {
  await machine.mustRun('systemctl restart k0scontroller')
  await waitForK0s(machine)
}

t.before(async () => {
  for (const machine of machines) await machine.copy(EXECUTABLE, '/root/lockkeeper')
  await startFakeK0s(first)
  await first.mustRun(`./${REMEDY} --yes`)
  await startFakeK0s(second, { joinThrough: first })
  await startFakeK0s(third, { joinThrough: second })
})

t.test('logs only the controller that joined through a built-in API', async t => {
  const log = await until('the member is logged', async () =>
    first.mustRun('journalctl -u lockkeeper -o cat | grep member-added-externally'))
  t.match(log.trim().split('\n'), { length: 1, 0: third.address })
})

t.test('status, the page and the metrics count the controllers that run the built-in API', async t => {
  await waitForReason(first, third, 'BuiltInApiServing')
  t.match(await first.mustRun('lockkeeper status'), /Protected: 1 of 3 controllers\n.*install server --k0s/s)
  const controllers = [{ state: 'protected' }, { state: 'unprotected' }, { state: 'unprotected' }]
  t.match(await readMachineStatus(first), { admission: { protection: { controllers } } })

  const { origin, hash } = new URL(await first.mustRun('lockkeeper status --open 2> /dev/null'))
  const get = async (path: string): Promise<string> =>
    (await first.run(`curl -skm 5 -H 'Authorization: Bearer ${hash.slice(1)}' ${origin}${path}`)).output
  await until('the gauge is set', async () => (await get('/metrics')).includes('controllers{state="unprotected"} 2'))
  t.match(await get('/metrics'), /^lockkeeper_members_added_externally_total 1$/m)
  t.match(await get('/page'), /banner warning.*Protected: 1 of 3 controllers.*install server --k0s/)
})

t.test('detects and repairs controllers without Lockkeeper', async t => {
  t.match(await second.run('./lockkeeper doctor'), { code: 1, output: REMEDY })
  for (const machine of [second, third]) {
    await expectError(t, first, machine, 'BuiltInApiServing')
    await applyRemedy(machine)
  }
  await expectAllProtected(t)
})

t.test('a token lists the servers on all controllers', async t => {
  const decoded = decodeJoinToken(await first.mustRun('lockkeeper token create --with-ca-keys 2> /dev/null'))
  t.same(decoded.ok && listServers(decoded.token), machines.map(({ address }) => `https://${address}:9443`))
})

t.test('detects and repairs a unit that lost the flag', async t => {
  await second.mustRun(DROP_FLAG)
  await expectDetectionAndRepair(t, 'UnitFlagMissing')
})

t.test('detects and repairs a k0s that runs without the flag although its unit has it', async t => {
  await second.mustRun(DROP_FLAG)
  await restartK0s(second)
  await second.mustRun(`${DROP_FLAG},control-api`)
  await expectDetectionAndRepair(t, 'BuiltInApiEnabled')
})

t.test('detects and repairs a k0s that holds the port while the server crash-loops', async t => {
  await second.mustRun(`${DROP_FLAG} && systemctl stop lockkeeper`)
  await restartK0s(second)
  await second.mustRun('systemctl start lockkeeper')
  t.match(await second.run('lockkeeper health'), { code: 1, output: /built-in k0s join API/ })
  await expectDetectionAndRepair(t, 'BuiltInApiServing')
})

t.test('detects and repairs a change of the k0s port and bind address', async t => {
  const config = 'spec: { api: { k0sApiPort: 9444, onlyBindToAddress: true } }'
  await second.mustRun(`mkdir -p /etc/k0s && echo '${config}' > /etc/k0s/k0s.yaml`)
  await restartK0s(second)
  await expectDetectionAndRepair(t, 'ListenMismatch')
  t.match(await second.mustRun('ss -ltn'), `${second.address}:9444`)
  t.match(await second.mustRun('lockkeeper status --open'), `https://${second.address}:9444/`)
})

t.test('detects and repairs a unit without the start guard', async t => {
  await second.mustRun(REMOVE_GUARD)
  await expectDetectionAndRepair(t, 'GuardMissing')
})

t.test('a controller that has lost its data does not start until the data is back', async t => {
  await first.mustRun('systemctl stop k0scontroller && mv /var/lib/k0s/etcd /var/lib/k0s/etcd.saved')
  t.not((await first.run('systemctl start k0scontroller')).code, 0)
  await until('doctor reports the refusal', async () =>
    (await first.run('lockkeeper doctor --json')).output.includes('K0sStartRefused'))
  await until('systemctl status shows the remedy', async () =>
    (await first.run('systemctl status k0scontroller')).output.includes('k0s token create'))
  t.equal((await first.run('test -e /var/lib/k0s/etcd')).code, 1, 'etcd never ran')
  await first.mustRun('mv /var/lib/k0s/etcd.saved /var/lib/k0s/etcd')
  await waitForK0s(first)
  await expectAllProtected(t)
})

t.test('a token that systemd has not loaded does not count', async t => {
  const unit = '/etc/systemd/system/k0scontroller.service'
  await first.mustRun(`k0s token create > /root/token && cp ${unit} /root/unit && systemctl stop k0scontroller`)
  await first.mustRun('mv /var/lib/k0s/etcd /var/lib/k0s/etcd.saved')
  await first.mustRun(`sed -i '/^ExecStart=/s,$, --token-file=/root/token,' ${unit}`)
  t.not((await first.run('systemctl start k0scontroller')).code, 0)
  await first.mustRun(`mv -T /var/lib/k0s/etcd.saved /var/lib/k0s/etcd && cp /root/unit ${unit}`)
  await first.mustRun('systemctl daemon-reload')
  await waitForK0s(first)
})

t.test('a controller that has its data starts although Lockkeeper hangs', async t => {
  const program = '/usr/local/bin/lockkeeper'
  await third.mustRun(`rm ${program} && printf '#!/bin/sh\\nsleep infinity\\n' > ${program} && chmod +x ${program}`)
  await restartK0s(third)
  await applyRemedy(third)
  await expectAllProtected(t)
})

t.test('a controller without any join API is an error, both there and elsewhere', async t => {
  await third.mustRun('systemctl stop lockkeeper')
  await expectError(t, third, third, 'ServerDown')
  await expectError(t, first, third, 'NoJoinApi')
  await applyRemedy(third)
  await expectAllProtected(t)
})

t.test('servers that were installed or restarted later report no external members', async t => {
  for (const machine of [second, third]) {
    t.notMatch(await machine.mustRun('journalctl -u lockkeeper'), /member-added-externally/)
  }
})

t.test('doctor explains how to protect a controller again after k0s reset', async t => {
  await third.mustRun('systemctl stop k0scontroller && rm -r /var/lib/k0s')
  t.match(await third.run('lockkeeper doctor'), { code: 1, output: /k0s reset.*install server --k0s/ })
})

t.test('a controller that has bootstrapped again is an error until the operator uninstalls', async t => {
  // The new etcd has the same IDs as before, so a peer that is still running would disrupt it.
  await second.mustRun('systemctl stop k0scontroller')
  await first.mustRun(`systemctl stop k0scontroller && rm -r /var/lib/k0s/etcd && ${REMOVE_GUARD}`)
  await restartK0s(first)
  t.equal((await waitForReason(first, first, 'Rebootstrapped')).code, 1)
  t.equal((await first.run(`./${REMEDY}`)).code, 3, 'a rerun of the installer does not accept the new cluster')
  await first.mustRun(`lockkeeper uninstall server && ./${REMEDY}`)
  t.equal((await waitForReason(first, first, 'Verified')).code, 0)
})
