/** Recovers k0s with `restore --from-local-data`, also after interruptions, and rejoins the others as it prints. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { readSection } from '../support/runbook.ts'
import {
  bootControllers, callEtcd, eventually, readVoterIds, runDoctor, startCluster, startK0s, stopK0s, waitForFinding,
  waitForKubernetes, waitForProtection, waitForRefusal, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'

const RESTORE = 'lockkeeper restore --from-local-data'
const CONFIRMED = `${RESTORE} --yes --assume-lost`
const ETCD_DIR = '/var/lib/k0s/etcd'
const CREATE_OBJECT = 'k0s kubectl create configmap last-write'
const READ_OBJECT = 'k0s kubectl get configmap last-write'

buildExecutable()

/** Returns the commands that a restore has printed for a rejoin. */
function listPrintedCommands (output: string): string[] {
  const lines = output.slice(output.indexOf('  # To rejoin')).split('\n')
  return lines.filter(line => /^ {2}[^#]/.test(line)).map(line => line.trim())
}

async function rejoinAsPrinted (controller: Controller, survivor: Controller, output: string): Promise<void> {
  const [createToken = '', ...commands] = listPrintedCommands(output)
  const token = (await survivor.mustRun(`${createToken} 2> /dev/null`)).trim()
  for (const command of commands) await controller.mustRun(command.replace('TOKEN', token))
}

/** Kills a restore just before it renames a path, and then cuts the power. */
async function cutPowerAtRename (controller: Controller, path: string): Promise<void> {
  const renames = 'rename,renameat,renameat2'
  const strace = `strace -f -o /dev/null -P ${path} -e trace=${renames} -e inject=${renames}:error=EIO:signal=KILL`
  const { code, output } = await controller.run(`${strace} ${CONFIRMED}`)
  if (code === 0 || output.includes('lockkeeper: ')) throw new Error(`the restore was not killed: ${output}`)
  await controller.reboot()
}

t.test('one of three controllers survives, in the middle of its maintenance', async t => {
  const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
  const [first, survivor, third] = controllers
  await startCluster(...controllers)
  const clusterUid = await waitForKubernetes(survivor)
  t.match(await survivor.run(CONFIRMED), { code: 3, output: 'has quorum' })
  t.match(await survivor.run(`${CONFIRMED} --force`), { code: 2, output: 'cannot use --force' })
  await survivor.mustRun('lockkeeper maintenance begin')
  await survivor.mustRun(CREATE_OBJECT)
  for (const controller of controllers) await controller.mustRun('sync')
  await Promise.all([first.cutPower(), third.cutPower()])

  t.match(await survivor.run(`${RESTORE} --yes`), { code: 3, output: '--assume-lost' })
  t.match(await survivor.run(`${RESTORE} --dry-run`), { code: 0, output: /term \d+, index \d+.*would stop k0s/s })
  t.notOk(await survivor.check(`test -e ${ETCD_DIR}/restore`), 'neither has changed anything')
  const output = await survivor.mustRun(CONFIRMED)
  await t.resolves(survivor.mustRun(READ_OBJECT), 'Kubernetes serves at once')
  t.has(await runDoctor(survivor), { exitCode: 0, protection: { controllers: [{ state: 'protected' }] } })
  t.match(await survivor.mustRun(`ls ${ETCD_DIR}`), /^member\nmember\.aside-\S+\n$/)
  const readKeys = async (prefix: string): Promise<unknown> => {
    const [key, end] = [prefix, `${prefix}~`].map(text => btoa(`/lockkeeper/${text}`))
    return (await callEtcd(survivor, 'kv/range', { key, range_end: end }) as { count?: string }).count
  }
  t.equal(await readKeys('maintenance'), undefined, 'the turn has ended')
  t.equal(await readKeys('history/restore/'), '1', 'the restore is in the history')
  t.match(await survivor.run(CONFIRMED), { code: 3, output: 'has quorum' }, 'it is not repeated')
  const runbook = readSection('k0s-runbooks.md', 'Rejoin a controller')
  t.same(listPrintedCommands(output).filter(command => !runbook.includes(command)), [], 'the runbook has those steps')

  await first.boot()
  await waitForFinding(first, 'MemberRemoved')
  t.match(await first.run(CONFIRMED), { code: 3, output: 'has quorum' }, 'nor on a controller that returns')
  await rejoinAsPrinted(first, survivor, output)
  await third.boot()
  await rejoinAsPrinted(third, survivor, output)
  await waitForProtection(survivor, first, third)
  for (const controller of controllers) {
    t.equal(await waitForKubernetes(controller), clusterUid, controller.name)
    await t.resolves(controller.mustRun(READ_OBJECT), 'it has the last write')
    await eventually('doctor passes', async () => controller.mustRun('lockkeeper doctor'))
  }
})

t.test('of two survivors of five, only the one with the newer data is restored', async t => {
  const [ahead, behind, ...lost] = await bootControllers(t, 5) as [Controller, Controller, ...Controller[]]
  await startCluster(ahead, behind, ...lost)
  await stopK0s(behind)
  await eventually('the others accept a write', async () => ahead.mustRun(CREATE_OBJECT))
  await ahead.mustRun(READ_OBJECT)
  await Promise.all(lost.map(async controller => controller.cutPower()))
  const startWithoutQuorum = async (): Promise<void> => {
    await startK0s(behind)
    await eventually('its etcd listens', async () => behind.check('ss -Hltn sport = 2380 | grep .'))
  }

  await startWithoutQuorum()
  // If its log ends with uncommitted entries, the survivors are compared by hash, and otherwise by revision.
  const refusal = new RegExp(`${ahead.address}:2380 has (newer data|applied writes).*Run this command there`, 's')
  t.match(await behind.run(CONFIRMED), { code: 3, output: refusal })
  t.equal(await behind.mustRun(`ls ${ETCD_DIR}`), 'member\n', 'its data is in place, and no copy is left')

  // An etcd that starts without quorum serves no client, but must report its revision.
  await stopK0s(behind)
  await startWithoutQuorum()
  const output = await ahead.mustRun(CONFIRMED)
  await t.resolves(ahead.mustRun(READ_OBJECT), 'the newer data is served')
  await rejoinAsPrinted(behind, ahead, output)
  await waitForProtection(ahead, behind)
  await t.resolves(behind.mustRun(READ_OBJECT), 'the other survivor has the last write')
})

for (const walDir of [undefined, '/srv/wal']) {
  t.test(`a rerun finishes after power cuts, with the WAL in ${walDir ?? 'its usual place'}`, async t => {
    const [survivor, lost] = await bootControllers(t, 2) as [Controller, Controller]
    if (walDir !== undefined) {
      await survivor.mustRun('install -d -m 1777 /srv')
      await writeConfig(survivor, `spec: { storage: { etcd: { extraArgs: { wal-dir: ${walDir} } } } }`)
    }
    await startCluster(survivor, lost)
    await survivor.mustRun(`${CREATE_OBJECT} && sync`)
    await lost.cutPower()

    await cutPowerAtRename(survivor, `${ETCD_DIR}/member`)
    t.match(await survivor.run(`${RESTORE} --dry-run`), { code: 0, output: 'would prepare' }, 'the old data is there')

    await cutPowerAtRename(survivor, `${ETCD_DIR}/restore/etcd/member`)
    await waitForRefusal(survivor, /./)
    t.notOk(await survivor.check(`test -e ${ETCD_DIR}/member`), 'k0s has created no cluster meanwhile')

    t.match(await survivor.run(`${RESTORE} --yes --timeout 1s`), { code: 1 }, 'a rerun can fail too')
    t.match(await survivor.run(`${RESTORE} --yes`), { code: 0, output: 'Finish the interrupted restore' })
    await t.resolves(survivor.mustRun(READ_OBJECT))
    await survivor.reboot()
    await waitForProtection(survivor)
    t.same(Object.keys(await readVoterIds(survivor)), [survivor.name])
    await t.resolves(survivor.mustRun(READ_OBJECT), 'also after another power cut')
  })
}

t.test('k0s creates no cluster after a power cut, even if the guard could not be installed', async t => {
  const [survivor, lost] = await bootControllers(t, 2) as [Controller, Controller]
  await startCluster(survivor, lost)
  await survivor.mustRun(`${CREATE_OBJECT} && sync`)
  await lost.cutPower()
  await survivor.mustRun('cd /etc/systemd/system && systemctl disable --now lockkeeper && ' +
    'rm -r lockkeeper.service* k0scontroller.service.d/*lockkeeper* && systemctl mask lockkeeper && sync')

  await cutPowerAtRename(survivor, `${ETCD_DIR}/restore/etcd/member`)
  t.notOk(await survivor.check('systemctl is-enabled k0scontroller'), 'k0s does not start at boot')
  t.notOk(await survivor.check(`test -e ${ETCD_DIR}/member`), 'k0s has created no cluster')

  await survivor.mustRun('systemctl unmask lockkeeper')
  t.match(await survivor.run(`${RESTORE} --yes`), { code: 0, output: 'Finish the interrupted restore' })
  await t.resolves(survivor.mustRun(READ_OBJECT))
  t.ok(await survivor.check('systemctl is-enabled k0scontroller'), 'k0s starts at boot again')
})
