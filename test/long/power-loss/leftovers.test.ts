/** Checks the order of a restore's last changes, which are too close together for a power cut to land between them. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { copyPrograms } from './cluster.ts'
import { listFiles, listTemporaryFiles } from './files.ts'
import { runUntil } from './moments.ts'

const LEFTOVER = '/etc/lockkeeper/token.lockkeeper-old-0123456789abcdef'

buildExecutable()

t.test('a restore removes the rollback copies while a rerun would still resume it', async t => {
  const [host] = await bootMachines(t, 1) as [Machine]
  await copyPrograms(host)
  await host.mustRun('./lockkeeper install member --init && lockkeeper backup backup.tgz')
  await host.mustRun(`lockkeeper token create > /etc/lockkeeper/token && cp /etc/lockkeeper/token ${LEFTOVER}`)

  const { code, output, changes } = await runUntil([host], 'lockkeeper restore --yes --force backup.tgz')
  t.equal(code, 0, output)
  const isRollbackCopy = (change: string): boolean => change.includes('.lockkeeper-old-')
  const recordRemoval = changes.findLastIndex(change => change.includes('/var/lib/etcd/restore.json ('))
  t.ok(changes.slice(0, recordRemoval).some(isRollbackCopy), 'the restore has made a copy')
  t.same(changes.slice(recordRemoval).filter(isRollbackCopy), [], 'no copy outlives the record')
  t.same(listTemporaryFiles(listFiles(host)).filter(isRollbackCopy), [], 'no copy remains')
})
