/** Patches three k0s controllers, and starts on all of them at once. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootControllers, callEtcd, eventually, startCluster, stopK0s, waitForProtection } from './helpers.ts'
import type { Controller } from './helpers.ts'

const PUT = { key: Buffer.from('/patch-day').toString('base64') }

buildExecutable()

t.test('the controllers go down one at a time, and the others keep taking writes', async t => {
  const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
  await startCluster(...controllers)
  const events: string[] = []

  async function patch (controller: Controller): Promise<void> {
    const output = await controller.mustRun('lockkeeper maintenance begin --reason "kernel update"')
    t.match(output, new RegExp(`^${controller.name} \\(\\w+\\) is in maintenance, and may go down`, 'm'))
    t.notMatch(output, 'warning', 'a leader has handed over')
    events.push('down')
    await stopK0s(controller)
    await controller.cutPower()
    for (const other of controllers.filter(({ name }) => name !== controller.name)) {
      await eventually(`${other.name} takes a write`, async () => callEtcd(other, 'kv/put', PUT))
    }
    await controller.boot()
    events.push('up')
    // As a boot script would, before k0s has started etcd.
    t.match(await controller.mustRun('lockkeeper maintenance end'), 'has caught up')
  }

  await Promise.all(controllers.map(patch))
  t.same(events, ['down', 'up', 'down', 'up', 'down', 'up'])
  await waitForProtection(...controllers)
})
