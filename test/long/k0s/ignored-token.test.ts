/** Gives another cluster's token to a controller that first ran alone. k0s ignores it, so Lockkeeper must warn. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, createToken, INSTALL_LOCKKEEPER, installK0s, readVoterIds, restartK0s, runDoctor, saveToken,
  startCluster, startK0s, stopK0s, TOKEN_FILE, waitForFinding, waitForKubernetes, waitForProtection
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { moveToCluster } from './runbook.ts'

const CODE = 'K0sTokenIgnored'
const OLD_STACK = '/var/lib/k0s/manifests/old-stack'

buildExecutable()
const [first, loner] = await bootControllers(t, 2) as [Controller, Controller]
await installK0s(loner)
await startK0s(loner)
const token = await startCluster(first)
const clusterUid = await waitForKubernetes(first)
const ownUid = await waitForKubernetes(loner)

/** Lists the commands that give the warning in their JSON output. */
async function listWarningCommands (): Promise<string[]> {
  const { findings } = await runDoctor(loner)
  const events = await loner.mustRun(`${INSTALL_LOCKKEEPER} --dry-run --json`)
  const hasWarned = { doctor: findings.some(({ code }) => code === CODE), install: events.includes(CODE) }
  return Object.entries(hasWarned).filter(([, value]) => value).map(([command]) => command)
}

t.test('the installer warns and succeeds, and k0s starts in its own cluster', async t => {
  await stopK0s(loner)
  await installK0s({ ...loner, flags: '--force' }, token)
  const output = await loner.mustRun(INSTALL_LOCKKEEPER)
  t.match(output, /^warning: .*"k0s ignores its token"/m)
  t.notOk(output.includes(token))
  await startK0s(loner)
  t.equal(await waitForKubernetes(loner), ownUid)
})

t.test('both commands warn while k0s runs, and doctor passes', async t => {
  await waitForProtection(loner)
  t.strictSame(await listWarningCommands(), ['doctor', 'install'])
  const output = await loner.mustRun('lockkeeper doctor')
  t.match(output, /^WARNING +\[K0sTokenIgnored\].*\n.*"k0s ignores its token"/m)
  t.notOk(output.includes(token))
})

t.test('an overwritten or emptied token file ends the warning, and k0s keeps its cluster', async t => {
  await loner.mustRun(`echo '# overwritten by k0sctl after join' > ${TOKEN_FILE}`)
  t.strictSame(await listWarningCommands(), [])
  await loner.mustRun(`truncate -s 0 ${TOKEN_FILE}`)
  t.strictSame(await listWarningCommands(), [])
  await restartK0s(loner)
  t.equal(await waitForKubernetes(loner), ownUid)
})

t.test('the runbook makes it a voter in the token\'s cluster, even after a power cut', async t => {
  await saveToken(loner, await createToken(first))
  await waitForFinding(loner, CODE)
  await loner.mustRun(`mkdir ${OLD_STACK}`)
  await moveToCluster(loner, first)
  t.notOk(await loner.check(`test -e ${OLD_STACK}`), 'k0s cannot apply the old cluster\'s manifests')
  t.equal(await waitForKubernetes(loner), clusterUid)
  await waitForProtection(loner, first)
  const voterIds = await readVoterIds(first)
  t.strictSame(Object.keys(voterIds).sort(), [first.name, loner.name].sort())
  t.strictSame(await listWarningCommands(), [])

  await loner.reboot()
  t.equal(await waitForKubernetes(loner), clusterUid)
  await waitForProtection(loner, first)
  t.strictSame(await readVoterIds(loner), voterIds)
  t.strictSame(await listWarningCommands(), [])
})
