/** Installs members on hosts with a package whose scripts act like those of Debian's etcd-server. Requires dpkg. */
import t from 'tap'
import { buildEtcd } from '../../support/etcd-releases.ts'
import { bootMachines, copyBinaries, readFindings, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { buildRelease, createToken, install, snapshotHost } from './helpers.ts'

const SAFE_DIR = '/var/lib/lockkeeper-member'

t.before(buildRelease)

/** Installs or updates the package. Its own service is left out, as if the operator had disabled it. */
async function installPackage (machine: Machine, version: string): Promise<void> {
  await machine.mustRun('mkdir -p package/DEBIAN package/usr/bin')
  await machine.copy(await buildEtcd(version), '/root/package/usr/bin/etcd')
  await machine.mustRun(`set -e; cd package/DEBIAN
printf '%s\\n' 'Package: etcd-server' 'Version: ${version}' 'Architecture: all' Maintainer:- Description:- > control
printf '%s\\n' '#!/bin/sh' 'mkdir -p -m 700 /var/lib/etcd' > postinst
printf '%s\\n' '#!/bin/sh' 'if [ "$1" = remove ]; then systemctl stop etcd; fi' > prerm
printf '%s\\n' '#!/bin/sh' 'if [ "$1" = purge ]; then rm -rf /var/lib/etcd || true; fi' > postrm
chmod 755 . postinst prerm postrm; cd
dpkg-deb -Znone --build package package.deb; dpkg --install package.deb`)
}

async function listPackageFindings (machine: Machine): Promise<string[]> {
  return (await readFindings(machine)).map(({ code }) => code).filter(code => code.startsWith('Package'))
}

function listCommands (message = ''): string[] {
  return [...message.matchAll(/run `(.*?)`/gi)].map(([, command = '']) => command)
}

async function readVersion (machine: Machine): Promise<string | null | undefined> {
  return (await readMachineStatus(machine)).members.find(({ name }) => name === machine.name)?.version
}

/** Purges the package, and checks that the command that `status` names brings the same member back. */
async function purgeAndRepair (machine: Machine): Promise<string[]> {
  const readId = `grep memberId ${SAFE_DIR}/member.json`
  const before = await machine.mustRun(readId)
  await machine.mustRun('dpkg --purge etcd-server')
  const [repair = 'false'] = listCommands((await machine.run('lockkeeper status')).output)
  await machine.mustRun(repair)
  return [before, await machine.mustRun(readId)]
}

t.test('on hosts with an etcd package', async t => {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  const [first, existing, mounted] = machines
  for (const machine of machines) await copyBinaries(machine)

  await t.test('a new member is stored out of a purge\'s reach', async t => {
    await installPackage(first, '3.5.33')
    await first.mustRun('./lockkeeper install member --init')
    t.equal(await first.mustRun('readlink /var/lib/etcd'), `${SAFE_DIR}\n`)
    t.same(await listPackageFindings(first), [])
  })

  await t.test('a package update changes etcd only with --etcd-version', async t => {
    await installPackage(first, '3.6.17')
    await first.mustRun('systemctl restart etcd')
    t.match(await install(first, 'member'), { code: 0, last: { changed: false } })
    t.equal(await readVersion(first), '3.5.33')
    t.match(await first.mustRun('lockkeeper install member --etcd-version 3.6'), 'Replaced etcd 3.5.33 with 3.6.17.')
    t.equal(await readVersion(first), '3.6.17')
    t.match(await install(first, 'member --etcd-version 3.6'), { code: 0, last: { changed: false } })
  })

  await t.test('the member survives a purge, and is found even after an uninstall', async t => {
    const [before, after] = await purgeAndRepair(first)
    t.equal(after, before)
    t.match(await first.mustRun('./lockkeeper uninstall member --force'), `remains in ${SAFE_DIR}`)
    t.match(await install(first, 'member --init', 'rm /var/lib/etcd;'), { code: 0, output: /already has a member/ })
    t.match(await first.mustRun('rm /var/lib/etcd && ./lockkeeper uninstall member --force'), `remains in ${SAFE_DIR}`)
    await first.mustRun('./lockkeeper install member')
  })

  await t.test('a mounted disk is neither bypassed nor left to a purge', async t => {
    await installPackage(mounted, '3.6.17')
    await mounted.mustRun('mkdir /srv/disk && mount --bind /srv/disk /var/lib/etcd')
    const args = `member ${await createToken(first)}`
    const before = await snapshotHost(mounted)
    const { last } = await install(mounted, args)
    t.match(last, { code: 'DataDirUnusable', message: /purge/ })
    t.equal(await snapshotHost(mounted), before)
    const [move = ''] = listCommands(last?.message)
    await mounted.mustRun(`umount /var/lib/etcd && ${move} && mount --bind /srv/disk ${SAFE_DIR}`)
    t.match(await install(mounted, args), { code: 0 })
    t.ok(await mounted.check('test -d /srv/disk/etcd/member/wal'))
  })

  await t.test('doctor reports an existing member, and its steps protect it', async t => {
    await existing.mustRun(`./lockkeeper install member ${await createToken(first)}`)
    await installPackage(existing, '3.6.17')
    t.same(await listPackageFindings(existing), ['PackageOwnsDataDir', 'PackageOwnsEtcd'])
    const finding = (await readFindings(existing)).find(({ code }) => code === 'PackageOwnsDataDir')
    for (const command of listCommands(finding?.remediation)) await existing.mustRun(command)
    t.same(await listPackageFindings(existing), [])
    const [before, after] = await purgeAndRepair(existing)
    t.equal(after, before)
    await waitForVoters(existing, 3)
  })
})
