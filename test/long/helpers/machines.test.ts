/** Checks that a power cut of a simulated machine loses what a real one may lose, and nothing else. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { FILE_SYSTEMS } from '../../support/disk.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'

/** Returns the content of each file in a directory, by name. */
async function readFiles (machine: Machine, directory: string): Promise<Record<string, string>> {
  const output = await machine.mustRun(`cd ${directory} && for file in *; do echo "$file=$(cat "$file")"; done`)
  return Object.fromEntries(output.trim().split('\n').map(line => line.split('=') as [string, string]))
}

/** Creates a directory with the flushed files `rewritten` and `source`. */
async function prepare (machine: Machine, directory: string): Promise<void> {
  await machine.mustRun(`rm -rf ${directory} && mkdir ${directory} && cd ${directory} && ` +
    'echo old > rewritten && echo old > source')
  await machine.flush(`${directory}/rewritten`, `${directory}/source`, directory)
  // A boot restarts the timer after which the kernel commits the journal by itself.
  await machine.reboot()
}

const CHANGES = 'printf new 1<> rewritten && echo new > created && mv source renamed'
const UNCHANGED = { rewritten: 'old', source: 'old' }
const CHANGED = { rewritten: 'new', created: 'new', renamed: 'old' }

for (const fileSystem of FILE_SYSTEMS) {
  await t.test(fileSystem, async t => {
    // The second machine would keep the disks of the first one busy, if it inherited their mounts.
    const [machine] = await bootMachines(t, 2, undefined, { fileSystem, hasDataDisk: true }) as [Machine, Machine]
    t.equal(await machine.mustRun('findmnt --noheadings --output=FSTYPE /var/lib'), `${fileSystem}\n`)

    for (const directory of ['/etc/test', '/var/lib/test']) {
      await t.test(`unflushed writes and renames in ${directory} are lost`, async t => {
        await prepare(machine, directory)
        await machine.mustRun(`cd ${directory} && ${CHANGES}`)
        await machine.reboot()
        t.strictSame(await readFiles(machine, directory), UNCHANGED)
      })

      await t.test(`flushed writes and renames in ${directory} are kept`, async t => {
        await prepare(machine, directory)
        await machine.mustRun(`cd ${directory} && ${CHANGES} && sync rewritten created .`)
        await machine.reboot()
        t.strictSame(await readFiles(machine, directory), CHANGED)
      })

      await t.test(`a cut that keeps the journal keeps the names in ${directory}, but not the data`, async t => {
        await prepare(machine, directory)
        await machine.mustRun(`cd ${directory} && ${CHANGES}`)
        await machine.reboot({ keepsJournal: true })
        t.strictSame(await readFiles(machine, directory), { rewritten: 'old', created: '', renamed: 'old' })
      })
    }

    await t.test('a flush of the data disk does not flush the system disk', async t => {
      await prepare(machine, '/etc/test')
      await machine.mustRun(`cd /etc/test && ${CHANGES} && touch /var/lib/file && sync --file-system /var/lib`)
      await machine.reboot()
      t.strictSame(await readFiles(machine, '/etc/test'), UNCHANGED)
    })

    await t.test('a copied file is kept, and can be read while the machine is off', async t => {
      await machine.copy(import.meta.filename, '/root/copy')
      await machine.cutPower()
      t.ok(existsSync(join(machine.diskDir, 'root/copy')))
      await machine.boot()
      t.ok(await machine.check(`cmp /root/copy ${import.meta.filename}`))
    })

    await t.test('a wipe empties both disks', async t => {
      await machine.mustRun('touch /etc/wiped /var/lib/wiped && sync /etc /var/lib')
      await machine.wipe()
      await machine.boot()
      t.notOk(await machine.check('test -e /etc/wiped || test -e /var/lib/wiped'))
    })
  })
}
