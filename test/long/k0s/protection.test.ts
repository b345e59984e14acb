/** Removes a k0s controller's protection in every known way. `doctor` must fail, and its remedy must work. */
import t from 'tap'
import type { Test } from 'tap'
import type { ProtectionReason } from '../../../src/api/schemas/schemas.ts'
import { decodeJoinToken, listServers } from '../../../src/api/tokens/join-token.ts'
import { buildExecutable } from '../../support/executable.ts'
import { readMachineStatus } from '../../support/machines.ts'
import { readSection } from '../support/runbook.ts'
import {
  bootControllers, createToken, eventually, findCommand, INSTALL_LOCKKEEPER, installK0s, removeGuard, restartK0s,
  startK0s, UNIT_FILE, waitForKubernetes, waitForProtection, waitForReason, waitForRemedy, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'

const REMEDY = 'lockkeeper install server --k0s'

buildExecutable()
const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
const [first, second, third] = controllers

async function expectError (
  t: Test, observer: Controller, subject: Controller, reason: ProtectionReason
): Promise<void> {
  const { exitCode, findings } = await waitForReason(observer, subject, reason)
  t.equal(exitCode, 1, `doctor fails on ${observer.name}`)
  t.ok(findings.some(({ severity, message, remediation }) =>
    severity === 'error' && message.includes(subject.name) && remediation.includes(`\`${REMEDY}\``)))
}

async function applyRemedy (subject: Controller): Promise<void> {
  await subject.mustRun(`./${REMEDY}`)
  for (const observer of [subject, first]) await waitForReason(observer, subject, 'Verified')
}

/** Checks that a bypass on the second controller is visible there and elsewhere, and that the remedy removes it. */
async function expectDetectionAndRepair (t: Test, reason: ProtectionReason): Promise<void> {
  for (const observer of [second, first]) await expectError(t, observer, second, reason)
  await applyRemedy(second)
  await waitForProtection(...controllers)
}

/** Rewrites k0s's unit as k0sctl does, which drops the flag that Lockkeeper has added. */
async function rewriteUnit (controller: Controller, flags = ''): Promise<void> {
  await installK0s({ ...controller, flags: `--force ${flags}` })
}

async function startUnprotected (controller: Controller, joinThrough?: Controller): Promise<void> {
  const token = joinThrough === undefined ? undefined : await createToken(joinThrough)
  await installK0s(controller, token)
  await startK0s(controller)
  await waitForKubernetes(controller)
}

t.before(async () => {
  await startUnprotected(first)
  await first.mustRun(INSTALL_LOCKKEEPER)
  await startUnprotected(second, first)
  await startUnprotected(third, second)
})

t.test('logs only the controller that joined through a built-in API', async t => {
  const log = await eventually('the member is logged', async () =>
    first.mustRun('journalctl -u lockkeeper -o cat | grep member-added-externally'))
  t.match(log.trim().split('\n'), { length: 1, 0: third.address })
})

t.test('status, the page and the metrics count the controllers that run the built-in API', async t => {
  await waitForReason(first, third, 'BuiltInApiServing')
  t.match(await first.mustRun('lockkeeper status'), /Protected: 1 of 3 controllers\n.*install server --k0s/s)
  const states = [{ state: 'protected' }, { state: 'unprotected' }, { state: 'unprotected' }]
  t.match(await readMachineStatus(first), { admission: { protection: { controllers: states } } })

  const { origin, hash } = new URL(await first.mustRun('lockkeeper status --open 2> /dev/null'))
  const get = async (path: string): Promise<string> =>
    (await first.run(`curl -skm 5 -H 'Authorization: Bearer ${hash.slice(1)}' ${origin}${path}`)).output
  await eventually('the gauge is set', async () =>
    (await get('/metrics')).includes('controllers{state="unprotected"} 2'))
  t.match(await get('/metrics'), /^lockkeeper_members_added_externally_total 1$/m)
  t.match(await get('/page'), /banner warning.*Protected: 1 of 3 controllers.*install server --k0s/)
})

t.test('detects and repairs controllers without Lockkeeper', async t => {
  t.match(await second.run('./lockkeeper doctor'), { code: 1, output: REMEDY })
  for (const controller of [second, third]) {
    await expectError(t, first, controller, 'BuiltInApiServing')
    await applyRemedy(controller)
  }
  await waitForProtection(...controllers)
})

t.test('a token lists the servers on all controllers', async t => {
  const decoded = decodeJoinToken(await first.mustRun('lockkeeper token create --with-ca-keys 2> /dev/null'))
  t.same(decoded.ok && listServers(decoded.token), controllers.map(({ address }) => `https://${address}:9443`))
})

t.test('detects and repairs a unit that lost the flag', async t => {
  await rewriteUnit(second)
  await expectDetectionAndRepair(t, 'UnitFlagMissing')
})

t.test('detects and repairs a unit that has a variable in place of the flag', async t => {
  await rewriteUnit(second)
  await second.mustRun(`sed -i '/^ExecStart=/s/$/ $K0S_FLAGS/' ${UNIT_FILE} && systemctl daemon-reload`)
  await expectDetectionAndRepair(t, 'UnitFlagMissing')
})

t.test('detects and repairs a unit whose flag systemd has not loaded', async t => {
  await second.mustRun(`cp ${UNIT_FILE} unit.saved`)
  await rewriteUnit(second)
  await second.mustRun(`cp unit.saved ${UNIT_FILE}`)
  await expectDetectionAndRepair(t, 'UnitFlagMissing')
})

t.test('detects and repairs a k0s that runs without the flag although its unit has it', async t => {
  await rewriteUnit(second)
  await restartK0s(second)
  await rewriteUnit(second, '--disable-components=control-api')
  await expectDetectionAndRepair(t, 'BuiltInApiEnabled')
})

t.test('detects and repairs a k0s that holds the port while the server crash-loops', async t => {
  await rewriteUnit(second)
  await second.mustRun('systemctl stop lockkeeper')
  await restartK0s(second)
  await eventually('k0s listens on the port', async () => second.check('ss -ltn | grep -q :9443'))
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
  await removeGuard(second)
  await expectDetectionAndRepair(t, 'GuardMissing')
})

t.test('a command after the start guard leaves a controller unprotected until its drop-in is renamed', async t => {
  const dropIn = `${UNIT_FILE}.d/zz-mount.conf`
  await second.mustRun(`printf '[Service]\\nExecStartPre=/bin/true\\n' > ${dropIn} && systemctl daemon-reload`)
  await expectError(t, second, second, 'GuardMissing')
  t.match(await second.run(`./${REMEDY}`), { code: 1, output: /Rename it/ })
  await second.mustRun(`mv ${dropIn} ${UNIT_FILE}.d/10-mount.conf`)
  await applyRemedy(second)
})

t.test('force-new-cluster leaves a controller unprotected until it is removed', async t => {
  await writeConfig(third, 'spec: { storage: { etcd: { extraArgs: { force-new-cluster: "true" } } } }')
  const remediation = await waitForRemedy(third, 'NewClusterForced')
  await writeConfig(third, 'spec: {}')
  await third.mustRun(findCommand(remediation, 'systemctl restart'))
  await t.resolves(waitForProtection(...controllers))
})

t.test('an ambiguous configuration is unverified, and a dry run names the setting', async t => {
  await writeConfig(third, 'spec: { storage: {}, Storage: {} }')
  const { exitCode, findings } = await waitForReason(third, third, 'ConfigUnknown')
  t.equal(exitCode, 1)
  const remediation = findings.find(({ code }) => code === 'ControllerUnverified')?.remediation ?? ''
  t.match(await third.run(findCommand(remediation, 'lockkeeper install')), { output: /storage and Storage/ })
  await writeConfig(third, 'spec: {}')
  await waitForReason(third, third, 'Verified')
})

t.test('detects and repairs a start guard that has lost its record', async t => {
  await second.mustRun('rm -r /etc/lockkeeper/k0s')
  await expectDetectionAndRepair(t, 'VoterUnrecorded')
})

t.test('a controller that has its data starts although Lockkeeper hangs', async t => {
  const program = '/usr/local/bin/lockkeeper'
  await third.mustRun(`rm ${program} && printf '#!/bin/sh\\nsleep infinity\\n' > ${program} && chmod +x ${program}`)
  await t.resolves(restartK0s(third))
  await applyRemedy(third)
  await waitForProtection(...controllers)
})

t.test('a controller without any join API is an error, both there and elsewhere', async t => {
  await third.mustRun('systemctl stop lockkeeper')
  await expectError(t, third, third, 'ServerDown')
  await expectError(t, first, third, 'NoJoinApi')
  await applyRemedy(third)
  await waitForProtection(...controllers)
})

t.test('servers that were installed or restarted later report no external members', async t => {
  for (const controller of [second, third]) {
    t.notMatch(await controller.mustRun('journalctl -u lockkeeper'), /member-added-externally/)
  }
})

t.test('doctor explains how to protect a controller again after k0s reset', async t => {
  await third.mustRun('systemctl stop k0scontroller && k0s reset')
  const heading = 'After a manual k0s reset'
  t.match(await third.run('lockkeeper doctor'), { code: 1, output: `"${heading}" in docs/k0s-runbooks.md` })
  t.match(readSection('k0s-runbooks.md', heading), REMEDY)
})
