/** `--init` in a launch template, which is the mistake that `--bootstrap-expect` replaces. */
import { join } from 'node:path'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { createUserData } from '../../support/user-data.ts'
import { hasData, prepareImage } from './helpers.ts'

buildExecutable()

t.test('of three hosts that run --init at once, one goes on', async t => {
  const machines = await bootMachines(t, 3)
  const { directory } = await createUserData(t, '')
  for (const machine of machines) {
    await prepareImage(machine, machines)
    for (const name of ['pki.b64', 'token']) await machine.copy(join(directory, name), `/root/${name}`)
    await machine.mustRun('base64 --decode pki.b64 | tar --extract --gzip')
  }
  const install = async (machine: Machine, options: string): ReturnType<Machine['run']> =>
    machine.run(`/srv/lockkeeper install member --pki-dir=pki ${options}`)
  const group = '--token-file=token --bootstrap-expect=3'

  t.match(await install(machines[0]!, `${group} --dry-run`),
    { code: 0, output: /found 1: this one[^]*would bootstrap/ })
  t.notOk(await machines[0]!.check('test -e /var/lib/lockkeeper'), 'a dry run stores no ballot')
  t.match(await install(machines[0]!, `${group} --timeout=20s`),
    { code: 1, output: /timed out .* while waiting for 3/ })

  const results = await Promise.all(machines.map(async machine => install(machine, '--init')))
  t.same(results.map(({ code }) => code).sort(), [0, 2, 2])
  t.same(await Promise.all(machines.map(hasData)), results.map(({ code }) => code === 0))
  const [refused, other] = machines.filter((_, index) => results[index]!.code !== 0) as [Machine, Machine]
  t.match(results[machines.indexOf(refused)], { output: /is about to create a cluster with this CA/ })
  t.match(await install(refused, '--init'), { code: 2, output: /a cluster with this CA is running/ })

  t.match(await Promise.all(machines.map(async machine => install(machine, group))),
    [{ code: 0 }, { code: 0 }, { code: 0 }])
  await waitForVoters(other, 3)
})
