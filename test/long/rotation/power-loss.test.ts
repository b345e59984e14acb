/** Cuts the power during each step of a rotation, and after it. The third host has no CA keys. */
import assert from 'node:assert/strict'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootHosts, waitForJoinApi } from '../power-loss/cluster.ts'
import { testPowerLoss } from '../power-loss/cuts.ts'
import { createToken } from '../restore/helpers.ts'

const ROTATE = './lockkeeper cert rotate-ca'
const ETCDCTL = 'etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=3s --insecure-skip-tls-verify'
const AS_MEMBER = `${ETCDCTL} --cert=/var/lib/etcd/pki/etcd.crt --key=/var/lib/etcd/pki/etcd.key`
/** The server restarts by itself, and reissues its certificate. */
const SERVER_FILES = /^\/var\/lib\/lockkeeper\//

testPowerLoss('rotation', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 3) as [Machine, Machine, Machine]
  const [first, second, keyless] = machines
  await first.mustRun('./lockkeeper install member --init')
  await second.mustRun(`./lockkeeper install member ${await createToken(first)}`)
  await keyless.mustRun(`./lockkeeper install member ${await createToken(first, '--no-ca-keys')}`)

  const acknowledged: string[] = []
  /** Every member must serve after every cut, with no help, and must have every write. */
  async function audit (): Promise<void> {
    for (const machine of machines) {
      const key = `w/${acknowledged.length}`
      await until(`${machine.name} takes a write`, async () => machine.mustRun(`${AS_MEMBER} put ${key} v`))
      acknowledged.push(key)
      const stored = await until('it serves reads', async () =>
        machine.mustRun(`${AS_MEMBER} get w/ --prefix --keys-only`))
      assert.deepEqual(acknowledged.filter(written => !stored.split('\n').includes(written)), [])
    }
  }
  async function run (name: string, host: Machine, args: string): Promise<void> {
    const command = `${ROTATE} ${args}`
    await cuts.run({ name, host, command, checkInterrupted: audit, checkFinished: audit, laterChanges: SERVER_FILES })
  }
  async function start (origin: Machine, others: readonly Machine[]): Promise<void> {
    await run('start', origin, 'start > /dev/null')
    const token = await origin.mustRun(`${ROTATE} start 2> /dev/null`)
    for (const host of others) {
      await host.mustRun(`echo ${token.trim()} > rotation`)
      await host.flush('/root/rotation')
      await run('start --token-file', host, 'start --token-file rotation')
    }
  }

  await start(first, [second])
  for (const host of [first, second]) await run('abandon', host, 'abandon')
  do {
    for (const machine of machines) {
      await machine.mustRun('cp /var/lib/etcd/pki/etcd.crt /var/lib/etcd/pki/etcd.key .')
      await machine.flush('/root/etcd.crt', '/root/etcd.key')
    }
    const [origin, other] = cuts.random.oneIn(2) ? [first, second] : [second, first]
    await start(origin, [other, keyless])
    for (const host of cuts.random.oneIn(2) ? machines : machines.toReversed()) await run('finish', host, 'finish')

    for (const machine of machines) {
      assert.match(await machine.mustRun(`${ROTATE} finish`), /is complete/)
      assert.equal(await machine.mustRun('grep -c BEGIN /var/lib/etcd/pki/ca.crt'), '1\n')
      const { code } = await machine.run(`${ETCDCTL} --cert=etcd.crt --key=etcd.key get w/0`)
      assert.notEqual(code, 0, `${machine.name} accepts its old certificate`)
    }
    await Promise.all([first, second].map(waitForJoinApi))
  } while (cuts.areDue)
})
