/** Tests what unattended installs rely on. Requires root, systemd and iproute2. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { createToken, disableBackups, install, SERVICES, snapshotHost } from './helpers.ts'

const READ_ONLY_USR = 'mount --bind /usr /usr && mount -o remount,bind,ro /usr'
const ETCD_PID = 'systemctl show --property=MainPID --value etcd'
/** Nothing listens there. Node itself honors these variables only if NODE_USE_ENV_PROXY is set. */
const DEAD_PROXY = 'HTTPS_PROXY=http://127.0.0.1:9 HTTP_PROXY=http://127.0.0.1:9 NODE_USE_ENV_PROXY=1'

t.before(buildExecutable)

t.test('on a three-host cluster', async t => {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  const [first, second, third] = machines
  for (const machine of machines) await copyBinaries(machine)
  await first.mustRun('./lockkeeper install member --init')
  await disableBackups(first)
  const token = await createToken(first)

  await t.test('a dry run fails for a directory that the install could not use', async t => {
    await second.mustRun(`${READ_ONLY_USR}
      mkdir /mnt/full /mnt/noexec
      mount -t tmpfs -o size=1m,mode=755 tmpfs /mnt/full
      mount -t tmpfs -o noexec,mode=755 tmpfs /mnt/noexec`)
    const cases = {
      '--bin-dir /usr/local/bin': /read-only.*--bin-dir/,
      '--bin-dir /mnt/full': /Free up disk space.*--bin-dir/,
      '--bin-dir /mnt/noexec': /noexec/,
      '--bin-dir /root/bin': /hides it/,
      '--bin-dir /run/bin': /reboot/,
      '--data-dir /usr/share/etcd': /read-only/,
      '--data-dir /mnt/full': /etcd needs/
    }
    for (const [options, message] of Object.entries(cases)) {
      t.match(await install(second, `member --dry-run ${options} ${token}`), { code: 2, last: { message } }, options)
    }
  })

  await t.test('installs into /opt/bin if /usr is read-only, or into --bin-dir, and ignores a proxy', async t => {
    await second.mustRun(`systemctl set-environment ${DEAD_PROXY}`)
    t.match(await install(second, `member ${token}`, DEAD_PROXY), { code: 0, output: /write \/opt\/bin\/lockkeeper/ })
    t.match(await install(third, `member --bin-dir /srv/tools ${token}`), { code: 0 })
    t.match(await second.run(`${DEAD_PROXY} /opt/bin/lockkeeper doctor`), { code: 0 })
  })

  await t.test('keeps the directory across a reboot and a rerun', async t => {
    await Promise.all([second.reboot(), third.reboot()])
    await waitForVoters(first, 3)
    for (const machine of [second, third]) {
      t.match(await install(machine, 'member'), { code: 0, last: { changed: false } })
      t.notOk(await machine.check('test -e /usr/local/bin/lockkeeper'))
    }
  })

  await t.test('a fresh token on a joined host changes nothing', async t => {
    const before = await second.mustRun('cksum /etc/lockkeeper/token')
    t.match(await install(second, `member ${await createToken(first)}`), { code: 0, last: { changed: false } })
    t.equal(await second.mustRun('cksum /etc/lockkeeper/token'), before)
  })

  await t.test('starts a stopped cluster host by host, and says when it has no quorum yet', async t => {
    for (const machine of machines) await machine.mustRun(`systemctl stop ${SERVICES}`)
    const deaf = await install(third, 'member --timeout=25s -- --listen-peer-urls=https://0.0.0.0:2390')
    t.match(deaf, { code: 1, last: { message: /rolled back/ } }, 'a member that its peers could not reach')

    // The member that created the cluster has another state than those that joined.
    for (const machine of [first, third]) {
      t.match(await install(machine, 'member'), { code: 0, output: /"NoQuorum"/, last: { changed: true } })
      if (machine === first) await first.mustRun(`systemctl stop ${SERVICES}`)
    }
    const pid = await third.mustRun(ETCD_PID)
    t.match(await install(third, 'member'), { code: 0, output: /"NoQuorum"/, last: { changed: false } })
    t.match(await install(second, `member ${token}`), { code: 0, last: { message: /is a voter/ } })
    t.match(await install(first, 'member --init'), { code: 0, last: { message: /is a voter/ } })
    await waitForVoters(first, 3)
    t.equal(await third.mustRun(ETCD_PID), pid)
  })

  await t.test('fails if the peers are silent, but leaves the member running', async t => {
    await first.mustRun('systemctl stop etcd')
    await Promise.all([second.cutPower(), third.cutPower()])
    const blackholes = [second, third].map(({ address }) => `blackhole ${address}`)
    for (const route of blackholes) await first.mustRun(`ip route add ${route}`)
    t.match(await install(first, 'member --timeout=30s'), { code: 1, last: { message: /left running/ } })
    t.not(await first.mustRun(ETCD_PID), '0\n')
    for (const route of blackholes) await first.mustRun(`ip route del ${route}`)
    await Promise.all([second.boot(), third.boot()])
    await waitForVoters(first, 3)
  })

  await t.test('an uninstall can be repeated, even with the installed executable', async t => {
    await second.mustRun('/opt/bin/lockkeeper uninstall member')
    const before = await snapshotHost(second)
    for (const role of ['member', 'server']) {
      t.match(await second.run(`/opt/bin/lockkeeper uninstall ${role} --json`), { code: 0, output: /"changed":false/ })
    }
    t.equal(await snapshotHost(second), before)
    await third.mustRun('./lockkeeper uninstall member')
    t.notOk(await third.check('test -e /srv/tools/lockkeeper'))
  })
})
