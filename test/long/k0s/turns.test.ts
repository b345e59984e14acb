/** Restarts three k0s controllers at once, and then reboots them at once. No Lockkeeper command is run. */
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootControllers, startCluster, waitForProtection } from './helpers.ts'
import type { Controller } from './helpers.ts'

const PKI = '/var/lib/k0s/pki'
const WRITE = `curl -sSf -m 10 --cacert ${PKI}/ca.crt --cert ${PKI}/admin.crt --key ${PKI}/admin.key ` +
  '-H "Content-Type: application/json" -d \'{"metadata":{"generateName":"probe-"}}\' ' +
  'https://localhost:6443/api/v1/namespaces/default/configmaps'

buildExecutable()
const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
await startCluster(...controllers)

/** Writes to Kubernetes while `work` runs. Counts the rounds, and those in which no controller took the write. */
async function writeDuring (work: Promise<unknown>): Promise<{ readonly rounds: number, readonly failed: number }> {
  const done = new AbortController()
  const ended = work.finally(() => { done.abort() })
  const result = { rounds: 0, failed: 0 }
  while (!done.signal.aborted) {
    result.rounds++
    await Promise.any(controllers.map(async controller => controller.mustRun(WRITE))).catch(() => { result.failed++ })
    await sleep(500)
  }
  await ended
  return result
}

await t.test('three restarts at once keep Kubernetes serving', async t => {
  const restarts = controllers.map(async controller => controller.mustRun('systemctl restart k0scontroller'))
  const { rounds, failed } = await writeDuring(Promise.all(restarts))
  t.equal(failed, 0, `each of ${rounds} writes succeeds`)
  for (const controller of controllers) {
    t.match(await controller.mustRun('journalctl --identifier=lockkeeper-turn'), 'has the turn')
  }
  await waitForProtection(...controllers)
})

await t.test('three reboots at once keep Kubernetes serving', async t => {
  const events: string[] = []
  const { rounds, failed } = await writeDuring(Promise.all(controllers.map(async controller => {
    await controller.shutDown('reboot')
    events.push('down')
    await controller.cutPower()
    if (events.length === 5) {
      const other = controllers.find(({ name }) => name !== controller.name)!
      t.match(await other.run('lockkeeper doctor'), { code: 0, output: /^(?!.*(warning|error))/is })
    }
    events.push('up')
    await controller.boot()
  })))
  t.same(events, ['down', 'up', 'down', 'up', 'down', 'up'])
  t.equal(failed, 0, `each of ${rounds} writes succeeds`)
  await waitForProtection(...controllers)
})
