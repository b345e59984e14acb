/** Cuts the power on an operator who flushes nothing, or who changes their mind after the cut. */
import assert from 'node:assert/strict'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, readFindings } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { createToken } from '../restore/helpers.ts'
import { copyPrograms, Ledger, listInstalledFiles, reimage } from './cluster.ts'
import { cutWhenWritten } from './moments.ts'

buildExecutable()

t.test('an operator who flushes nothing', async t => {
  const machines = await bootMachines(t, 2)
  const [first, second] = machines as [Machine, Machine]
  for (const machine of machines) await copyPrograms(machine)
  await first.mustRun('./lockkeeper install member --init')
  const ledger = new Ledger()
  await ledger.audit(first)

  await t.test('keeps the CA keys of data that was just moved to --data-dir', async t => {
    await first.mustRun('systemctl stop lockkeeper lockkeeper-sync etcd')
    // This is what mv does between two disks.
    await first.mustRun('cp -a --reflink=never /var/lib/etcd /srv/etcd && find /var/lib/etcd -mindepth 1 -delete')
    await first.mustRun('./lockkeeper install member --data-dir=/srv/etcd')
    await first.reboot()
    await t.resolves(ledger.auditMembers([first]))
  })

  await t.test('is told how to get back a server that was uninstalled', async t => {
    await first.mustRun('./lockkeeper uninstall server')
    const { remediation = '' } = (await readFindings(first)).find(({ code }) => code === 'JoinApiUnreachable') ?? {}
    await first.mustRun(/`(.*?)`/.exec(remediation)?.[1] ?? assert.fail('doctor names no command'))
    await first.reboot()
    await t.resolves(ledger.auditMembers([first]))
  })

  await t.test('can uninstall a join that was interrupted before it had etcd.service', async t => {
    await cutWhenWritten(second, `./lockkeeper install member ${await createToken(first)}`, '/etc/lockkeeper/token')
    t.match(await second.mustRun('./lockkeeper uninstall member'), 'Removed an interrupted install')
    t.equal(await listInstalledFiles(second), '')
  })

  await t.test('is told to finish a restore, and still has the backup that was just copied', async t => {
    await reimage(second)
    await first.mustRun('./lockkeeper backup backup.tgz')
    const copy = ledger.fork()
    const backup = await first.mustRun('base64 --wrap=0 backup.tgz')
    await second.mustRun(`echo ${backup} | base64 --decode > backup.tgz`)
    const restore = './lockkeeper restore --yes --no-fence backup.tgz'
    await cutWhenWritten(second, restore, '/etc/lockkeeper/sync-loop.sh')
    t.match((await readFindings(second, './lockkeeper'))[0], { code: 'RestoreIncomplete', severity: 'error' })
    t.match(await second.mustRun(restore), 'Finish the interrupted restore')
    await copy.auditMembers([second])
  })

  await t.test('is told to finish a bootstrap, until the host has all of its services', async t => {
    await reimage(second)
    const init = './lockkeeper install member --init'
    await cutWhenWritten(second, init, '/etc/lockkeeper/sync-loop.sh')
    t.match((await readFindings(second, './lockkeeper'))[0], { code: 'InstallIncomplete', severity: 'error' })

    await cutWhenWritten(second, './lockkeeper install member', '/etc/lockkeeper/server.yaml')
    const own = new Ledger()
    await own.audit(second)
    t.match((await readFindings(second))[0], { code: 'InstallIncomplete', severity: 'warning' })

    await second.mustRun('./lockkeeper install member')
    await own.auditMembers([second])
  })

  await t.test('does not take a member that is down on purpose for an interrupted install', async t => {
    const isReported = async (): Promise<boolean> =>
      (await readFindings(second, './lockkeeper')).some(({ code }) => code === 'InstallIncomplete')
    await second.mustRun('systemctl disable --now etcd')
    t.notOk(await isReported(), 'if it is disabled')

    const unit = '/etc/systemd/system/etcd.service'
    await second.mustRun(`mv ${unit} unit && systemctl mask etcd`)
    t.match(await second.mustRun('./lockkeeper uninstall member'), 'No member is installed', 'if it is masked')

    await second.mustRun(`systemctl unmask etcd && mv unit ${unit} && ./lockkeeper uninstall member --force`)
    t.notOk(await isReported(), 'if it is uninstalled')
  })

  await t.test('is told how to finish a change of owner that was interrupted', async t => {
    await first.mustRun('systemctl stop lockkeeper lockkeeper-sync etcd')
    // Only etcd's data has its new owner.
    await first.mustRun('chown -R daemon /srv/etcd && chown -R lockkeeper /srv/etcd/etcd')
    const { output } = await first.run('./lockkeeper install member')
    await first.mustRun(/`(chown .*?)`/.exec(output)?.[1] ?? assert.fail(output))
    await first.mustRun('./lockkeeper install member')
    await first.reboot()
    await t.resolves(ledger.auditMembers([first]))
  })
})
