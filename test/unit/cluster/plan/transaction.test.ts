import { setImmediate } from 'node:timers/promises'
import t from 'tap'
import { applyStep, RollbackHaltedError, runTransaction, verifyStep } from '../../../../src/cluster/plan/transaction.ts'
import type { Step } from '../../../../src/cluster/plan/transaction.ts'
import { LockkeeperError } from '../../../../src/lib/errors.ts'

let calls: string[] = []

function step (name: string, undoError?: Error): Step {
  return applyStep(name, async ({ onRollback, afterRollback, onCommit }) => {
    calls.push(name)
    onCommit(async () => { calls.push(`commit ${name}`) })
    afterRollback(`restart ${name}`, async () => calls.push(`restart ${name}`))
    onRollback(`undo ${name}`, async ({ signal }) => {
      signal.throwIfAborted()
      if (undoError !== undefined) throw undoError
      calls.push(`undo ${name}`)
    })
  })
}

const failure = verifyStep('verify', async () => { throw new LockkeeperError('crashed', { code: 'ServiceFailed' }) })

async function run (steps: readonly Step[], { signal } = new AbortController()): Promise<void> {
  calls = []
  return runTransaction(steps, { signal, onEvent: () => undefined })
}

t.test('commits only after every step has succeeded', async t => {
  await run([step('a'), step('b')])
  t.same(calls, ['a', 'b', 'commit a', 'commit b'])
})

t.test('a cleanup waits for the previous one, even if that fails', async t => {
  const slow = applyStep('slow', async ({ onCommit }) => {
    onCommit(async () => {
      await setImmediate()
      calls.push('commit slow')
      throw new Error('busy')
    })
  })
  await run([slow, step('a')])
  t.same(calls, ['a', 'commit slow', 'commit a'])
})

t.test('undoes changes in reverse order before it restarts services', async t => {
  await t.rejects(run([step('a'), step('b'), failure, step('c')]), { code: 'ServiceFailed' })
  t.same(calls, ['a', 'b', 'undo b', 'undo a', 'restart a', 'restart b'])
})

t.test('rolls back after an interruption', async t => {
  const controller = new AbortController()
  const interrupt = verifyStep('', async () => { controller.abort(new LockkeeperError('', { code: 'Interrupted' })) })
  await t.rejects(run([step('a'), interrupt, step('b')], controller), { code: 'Interrupted' })
  t.same(calls, ['a', 'undo a', 'restart a'])
})

t.test('continues past a failed undo, and reports both errors', async t => {
  const steps = [step('a'), step('b', new Error('busy')), failure]
  await t.rejects(run(steps), { code: 'RollbackIncomplete', message: /crashed.*undo b: busy/s })
  t.same(calls, ['a', 'b', 'undo a', 'restart a', 'restart b'])
})

t.test('keeps all earlier changes if an undo halts the rollback', async t => {
  await t.rejects(run([step('a'), step('b', new RollbackHaltedError('')), failure]), { code: 'RollbackIncomplete' })
  t.same(calls, ['a', 'b'])
})

t.test('a checkpoint keeps the earlier steps, and explains that in the error', async t => {
  const checkpoint = applyStep('commit', async transaction => { transaction.checkpoint('Run it again') })
  await t.rejects(run([step('a'), checkpoint, step('b'), failure]), { message: 'cannot verify: crashed. Run it again' })
  t.same(calls, ['a', 'b', 'undo b', 'restart b', 'commit a'])
})

t.test('the cause of a failure is reported before the rollback', async t => {
  const messages: string[] = []
  const step = applyStep('start', async ({ onRollback }) => {
    onRollback('stop', async () => {})
    throw new Error('bad flag')
  })
  const { signal } = new AbortController()
  await t.rejects(runTransaction([step], { signal, onEvent: ({ message }) => { messages.push(message) } }))
  t.same(messages, ['start', 'cannot start: bad flag', 'stop'])
})
