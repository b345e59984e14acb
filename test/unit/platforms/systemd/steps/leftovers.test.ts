import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from 'tap'
import { applyStep, runTransaction } from '../../../../../src/cluster/plan/transaction.ts'
import { createRollbackPath, ensureAbsent } from '../../../../../src/platforms/systemd/steps/files.ts'
import { planLeftoverRemoval } from '../../../../../src/platforms/systemd/steps/leftovers.ts'
import type { Teardown } from '../../../../support/etcd.ts'
import { listTree } from '../../../support/flushes.ts'
import { scratchDirectory } from '../../../../support/scratch.ts'

const CONTEXT = { signal: new AbortController().signal, onEvent: () => undefined }
const LEFTOVERS = ['token.lockkeeper-new-0a0a0a0a', createRollbackPath('token'), `${createRollbackPath('k0s')}/start`]
const OPERATOR_FILES = ['token', 'token.lockkeeper-backup', 'token.lockkeeper-old', 'token.lockkeeper-old-20261231']

function createFiles (t: Teardown): string {
  const directory = scratchDirectory(t)
  for (const path of [...LEFTOVERS, ...OPERATOR_FILES].map(name => join(directory, name))) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, '')
  }
  return directory
}

t.test('a run that succeeds removes the leftovers, and none of the operator\'s files', async t => {
  const directory = createFiles(t)
  await runTransaction(await planLeftoverRemoval([join(directory, 'missing'), directory]), CONTEXT)
  t.same(listTree(directory), OPERATOR_FILES)
})

t.test('a run that fails keeps the previous versions from earlier runs', async t => {
  const directory = createFiles(t)
  const before = listTree(directory)
  const steps = [
    ...await ensureAbsent(join(directory, 'token')),
    ...await planLeftoverRemoval([directory]),
    applyStep('fail', async () => { throw new Error('failed') })
  ]
  await t.rejects(runTransaction(steps, CONTEXT))
  t.same(listTree(directory), before)
})
