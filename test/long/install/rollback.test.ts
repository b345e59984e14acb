/** Fails the installer at every step, and checks that the host and the cluster are unchanged. */
import t from 'tap'
import type { Test } from 'tap'
import {
  bootMachines, copyBinaries, countVoters, readMachineStatus, startFakeK0s, waitForVoters
} from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import {
  buildRelease, createToken, disableBackups, install, installWithFault, snapshotHost, writeDropIn
} from './helpers.ts'

/** This step plans further steps when it runs, so a dry run cannot list them. */
const JOIN_API_STEP = 'set up the join API if this node has the CA keys'
/** A dry run lists this before the steps, but it is not one. */
const VERSION_CHANGE = /^replace Lockkeeper \S+ with /

t.before(buildRelease)

/**
 * Fails the first step, then the second, and so on, until no step is left to fail and the install succeeds.
 * @returns the descriptions of the steps that were failed, one per line
 */
async function failEachStep (t: Test, machine: Machine, args: string, probe = async () => ''): Promise<string> {
  const snapshot = async (): Promise<string> => await snapshotHost(machine) + await probe()
  const before = await snapshot()
  const planned = (await install(machine, args.replace(/^\w+/, '$& --dry-run'))).events
    .filter(({ kind }) => kind === 'planned').map(({ message }) => message)
    .filter(message => !VERSION_CHANGE.test(message))
  t.equal(await snapshot(), before, 'a dry run changes nothing')
  for (let step = 0; ; step++) {
    const { code, output, events, last } = await installWithFault(machine, args, step)
    if (!output.includes('injected fault')) {
      t.equal(code, 0, 'the install succeeds without a fault', { output })
      const steps = events.filter(({ phase }) => phase === 'apply' || phase === 'verify')
      const applied = steps.filter(({ phase }) => phase === 'apply').map(({ message }) => message)
      t.same(planned.at(-1) === JOIN_API_STEP ? applied.slice(0, planned.length) : applied, planned)
      t.ok(step > applied.length, 'every change and the verification have failed once')
      return steps.slice(0, step).map(({ message }) => message).join('\n')
    }
    t.match({ code, last }, { code: 1, last: { code: /^Failed$/ } })
    t.equal(await snapshot(), before, last?.message.split('\n')[0] ?? output)
  }
}

t.test('in a standalone cluster', async t => {
  const [first, second, third] = await bootMachines(t, 3) as [Machine, Machine, Machine]
  for (const machine of [first, second, third]) await copyBinaries(machine)
  const listMembers = async (): Promise<string> => {
    return (await readMachineStatus(first)).members.map(({ id }) => id).sort().join()
  }
  async function expectUnchanged (t: Test, machine: Machine, action: () => Promise<unknown>): Promise<void> {
    const host = await snapshotHost(machine)
    const members = await listMembers()
    await action()
    t.equal(await snapshotHost(machine), host)
    t.equal(await listMembers(), members)
  }

  await t.test('a new cluster is discarded if its join API crashes', async t => {
    await writeDropIn(first, 'lockkeeper',
      'ExecStartPost=/bin/sh -c "until test -e /var/lib/lockkeeper/server.json; do sleep 0.1; done; exit 1"')
    const before = await snapshotHost(first)
    t.match(await install(first, 'member --init'), {
      code: 1, last: { code: 'ServiceFailed', message: /lockkeeper\.service exited/ }
    })
    t.equal(await snapshotHost(first), before)
    await writeDropIn(first, 'lockkeeper', '')
  })

  await t.test('a new cluster is discarded if etcd dies once its join API has started', async t => {
    const crash = '(until test -e /var/lib/lockkeeper/server.json; do sleep 0.1; done; ' +
      'systemctl kill --signal=KILL etcd) &'
    const before = await snapshotHost(first)
    t.match(await install(first, 'member --init', crash), {
      code: 1, last: { code: 'ServiceFailed', message: /etcd\.service exited/ }
    })
    t.equal(await snapshotHost(first), before)
  })

  await t.test('a bootstrap is rolled back after a failure at any step', async t => {
    const failed = await failEachStep(t, first, 'member --init --data-dir=/srv/data/etcd')
    t.match(failed, /^bootstrap a cluster.*^start etcd\.service.*^set up the join API.*^confirm that the join API/ms)
  })
  await disableBackups(first)

  await t.test('a new server is rolled back after a failure at any step', async t => {
    // The sync caches the server's URL now, so that a periodic sync cannot add it between the snapshots.
    await first.mustRun('lockkeeper member sync && lockkeeper uninstall server && rm -r /var/lib/lockkeeper')
    await failEachStep(t, first, 'server --data-dir=/srv/data/lockkeeper')
  })
  const token = await createToken(first)

  await t.test('a new second voter leaves before it is stopped, so the first keeps quorum', async t => {
    await expectUnchanged(t, second, async () => {
      // The service never finishes starting, so the installer is still waiting when the member has been promoted.
      await writeDropIn(second, 'etcd', 'ExecStartPost=/bin/sleep infinity')
      const result = install(second, `member ${token}`, 'echo $$ > pid; exec')
      await waitForVoters(first, 2)
      await second.mustRun('kill -TERM $(cat pid)')
      t.match(await result, { code: 1, last: { code: 'Interrupted' } })
      await second.mustRun('rm -r /etc/systemd/system/etcd.service.d')
    })
    t.equal(await countVoters(first), 1)
  })

  await t.test('a new member is rolled back after a failure at any step', async t => {
    await second.mustRun('mkdir -m 700 /etc/lockkeeper; install -d -o 4242 -g 4243 -m 750 /var/lib/etcd')
    await failEachStep(t, second, `member ${token}`, listMembers)
  })

  await t.test('a member whose etcd cannot start is removed from the cluster', async t => {
    await writeDropIn(third, 'etcd', 'Environment=ETCD_LOG_LEVEL=nonsense')
    await expectUnchanged(t, third, async () => {
      t.match(await install(third, `member ${token}`), { last: { code: 'ServiceFailed', message: /nonsense/ } })
    })
    await writeDropIn(third, 'etcd', '')
  })

  await t.test('a member that was removed before its etcd started does not halt the rollback', async t => {
    await writeDropIn(third, 'etcd', 'ExecStartPre=/bin/sleep infinity')
    await expectUnchanged(t, third, async () => {
      const result = install(third, `member ${token}`, 'echo $$ > pid; exec')
      await until('the joiner has exited', async () => third.mustRun('pgrep -x sleep'))
      const { memberId } = JSON.parse(await third.mustRun('cat /var/lib/etcd/member.json')) as { memberId: string }
      await first.mustRun(`lockkeeper member remove --yes ${memberId}`)
      await third.mustRun('kill -TERM $(cat pid)')
      t.match(await result, { code: 1, last: { code: 'Interrupted' } })
    })
    await writeDropIn(third, 'etcd', '')
  })

  await t.test('a timeout rolls back, and reports what the joiner was waiting for', async t => {
    await first.mustRun('lockkeeper pause --yes')
    await expectUnchanged(t, third, async () => {
      t.match(await install(third, `member --timeout=20s ${token}`), { last: { code: 'Timeout', message: /paused/ } })
    })
    await first.mustRun('lockkeeper resume')
  })

  await t.test('a full disk leaves no partial file', async t => {
    // Preflight would notice a lack of blocks.
    await third.mustRun('mount -t tmpfs -o nr_inodes=1,mode=755 tmpfs /usr/local/bin')
    await expectUnchanged(t, third, async () => {
      t.match(await install(third, `member ${token}`), { code: 1, last: { message: /ENOSPC/ } })
    })
    await third.mustRun('umount /usr/local/bin')
  })

  await t.test('a rerun completes an install that was killed before the start or restart', async t => {
    for (const args of [`member ${token}`, 'member -- --metrics=extensive']) {
      t.not((await installWithFault(third, args, 'start etcd', 'process.kill(process.pid, "SIGKILL")')).code, 0)
      const rerun = await install(third, args)
      t.match(rerun, { code: 0, last: { changed: true } })
      t.notMatch(rerun.output, 'waiting for another host')
    }
    t.match(await third.mustRun('cat /proc/$(pidof etcd)/environ'), 'ETCD_METRICS=extensive')
    t.equal(await countVoters(first), 3)
  })

  await t.test('an upgrade of a running member is rolled back after a failure at any step', async t => {
    // The first restart after a join drops the initial cluster from etcd.env, with or without a rollback.
    await second.mustRun('systemctl restart etcd; echo new-version >> lockkeeper')
    await failEachStep(t, second, 'member -- --metrics=extensive', listMembers)
  })

  await t.test('a rejoin is rolled back if it fails after the data was moved aside', async t => {
    await third.mustRun('systemctl stop etcd')
    await expectUnchanged(t, third, async () => {
      t.match(await installWithFault(third, `member --rejoin ${token}`, 'start etcd'), { code: 1, output: /\.aside-/ })
    })
    await third.mustRun('systemctl start etcd')
  })

  await t.test('repeated signals to the process group do not abort a rollback while etcd is stopped', async t => {
    // A terminal sends Ctrl-C and hangups to the installer's children too. This wrapper does so from each `stop`.
    await second.mustRun(`mkdir shim; cat > shim/systemctl << 'END'
#!/bin/sh
if [ "$1" = stop ]; then kill -HUP -$PPID; fi
exec /usr/bin/systemctl "$@"
END
chmod +x shim/systemctl`)
    await expectUnchanged(t, second, async () => {
      const result = await install(second, 'member -- --heartbeat-interval=5000', 'PATH=/root/shim:$PATH setsid --wait')
      t.match(result, { code: 1, last: { code: 'ServiceFailed' } })
    })
  })
})

t.test('on a k0s controller, the built-in join API is restored after a failure at any step', async t => {
  const [machine] = await bootMachines(t, 1) as [Machine]
  await copyBinaries(machine)
  await startFakeK0s(machine)
  await failEachStep(t, machine, 'server --k0s', async () => machine.mustRun('curl -sk https://localhost:9443/livez'))
})
