/** Restarts three k0s controllers at once, and then reboots them at once. No Lockkeeper command is run. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { bootControllers, runDoctor, startCluster, waitForProtection } from './helpers.ts'
import type { Controller } from './helpers.ts'

/** Three controllers can overload one machine, whatever restarts. */
const SLOWDOWNS = ['CpuStarved', 'DiskSlow', 'RequestsSlow']

buildExecutable()
const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
await startCluster(...controllers)
const directory = await temporaryDirectory(t)
const tlsOptions = await Promise.all(Object.entries({ cacert: 'ca.crt', cert: 'admin.crt', key: 'admin.key' })
  .map(async ([option, name]) => {
    await writeFile(join(directory, name), await controllers[0].mustRun(`cat /var/lib/k0s/pki/${name}`))
    return [`--${option}`, join(directory, name)]
  }))

/** Runs in the controller's network, because a machine that is shutting down runs no commands. */
async function write ({ address, exec }: Controller): Promise<string> {
  const body = ['--header', 'Content-Type: application/json', '--data', '{"metadata":{"generateName":"probe-"}}']
  const url = `https://${address}:6443/api/v1/namespaces/default/configmaps`
  return exec(['curl', '--silent', '--fail', '--noproxy', '*', '--max-time', '10', ...tlsOptions.flat(), ...body, url])
}

/** Writes to Kubernetes while `work` runs. Counts the rounds, and those in which no controller took the write. */
async function writeDuring (work: Promise<unknown>): Promise<{ readonly rounds: number, readonly failed: number }> {
  const done = new AbortController()
  const ended = work.finally(() => { done.abort() })
  const result = { rounds: 0, failed: 0 }
  while (!done.signal.aborted) {
    result.rounds++
    await Promise.any(controllers.map(write)).catch(() => { result.failed++ })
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
      const { findings } = await runDoctor(other)
      t.same(findings.filter(({ code }) => !SLOWDOWNS.includes(code)), [], '`doctor` finds no problem in a reboot')
    }
    events.push('up')
    await controller.boot()
  })))
  t.same(events, ['down', 'up', 'down', 'up', 'down', 'up'])
  t.equal(failed, 0, `each of ${rounds} writes succeeds`)
  await waitForProtection(...controllers)
})
