import t from 'tap'
import { executePlan } from '../../../../src/cluster/plan/plan.ts'
import type * as PlanModule from '../../../../src/cluster/plan/plan.ts'
import { applyStep } from '../../../../src/cluster/plan/transaction.ts'
import * as durable from '../../../../src/lib/durable.ts'
import { RefusedError } from '../../../../src/lib/errors.ts'
import { mockSource } from '../../support/mock-source.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

t.test('the inputs of a plan are flushed before its restart is approved, except in a dry run', async t => {
  const calls: string[] = []
  const mocked = await mockSource<typeof PlanModule>(t, 'cluster/plan/plan.ts', {
    'lib/durable.ts':
      { ...durable, flushFileSystems: async (paths: readonly string[]) => calls.push(`flush ${paths.join(' ')}`) }
  })
  const plan: PlanModule.Plan = {
    inputs: ['/srv/etcd', '/etc'],
    steps: [applyStep('restart', async () => { calls.push('restart') })],
    async restartGuard (apply) {
      calls.push('approve')
      await apply(undefined)
    },
    summarize: async () => ''
  }
  const { signal } = new AbortController()
  const options = { lockDir: scratchDirectory(t), signal, onEvent: () => undefined, confirm: async () => undefined }

  await mocked.executePlan(async () => plan, { ...options, dryRun: true })
  t.same(calls.splice(0), ['approve'])
  await mocked.executePlan(async () => plan, { ...options, dryRun: false })
  t.same(calls, ['flush /srv/etcd /etc', 'approve', 'restart'])
})

t.test('a plan with a refusal keeps its repairs, and reports no success', async t => {
  const calls: string[] = []
  const refusal = new RefusedError('refused')
  const repair = applyStep('repair', async ({ onRollback }) => {
    calls.push('repair')
    onRollback('undo', async () => { calls.push('undo') })
  })
  const plan: PlanModule.Plan = { steps: [repair], refusal, summarize: async () => '' }
  const options: Omit<PlanModule.ExecuteOptions, 'dryRun'> = {
    lockDir: scratchDirectory(t),
    signal: new AbortController().signal,
    onEvent: ({ kind }) => { if (kind === 'done') calls.push(kind) },
    confirm: async () => undefined
  }

  await t.rejects(executePlan(async () => plan, { ...options, dryRun: true }), refusal)
  t.same(calls, [])
  await t.rejects(executePlan(async () => plan, { ...options, dryRun: false }), refusal)
  t.same(calls, ['repair'])
})

t.test('an upgrade names both versions, also in a dry run', async t => {
  const messages: string[] = []
  const plan: PlanModule.Plan = {
    steps: [applyStep('copy', async () => undefined)],
    versionChanges: [
      { program: 'Lockkeeper', from: '0.1.0', to: '0.2.0' }, { program: 'etcd', from: '3.5', to: '3.6.1' }
    ],
    summarize: async () => 'Done.'
  }
  const options: Omit<PlanModule.ExecuteOptions, 'dryRun'> = {
    lockDir: scratchDirectory(t),
    signal: new AbortController().signal,
    onEvent: ({ message }) => { messages.push(message) },
    confirm: async () => undefined
  }

  await executePlan(async () => plan, { ...options, dryRun: true })
  t.same(messages.filter(message => message.startsWith('replace')),
    ['replace Lockkeeper 0.1.0 with 0.2.0', 'replace etcd 3.5 with 3.6.1'])
  await executePlan(async () => plan, { ...options, dryRun: false })
  t.equal(messages.at(-1), 'Replaced Lockkeeper 0.1.0 with 0.2.0. Replaced etcd 3.5 with 3.6.1. Done.')
})
