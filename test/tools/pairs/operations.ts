/** The columns of the table: what an operator does, by the guides, without knowing the state. */
import assert from 'node:assert'
import { KEY_PREFIX } from '../audit/etcdctl.ts'
import { until } from '../../support/until.ts'
import { SHARED_DIR } from './host.ts'
import type { Host } from './host.ts'
import { formatCommand, NotApplicable, waitUntilStarted } from './operator.ts'
import type { Operator } from './operator.ts'
import {
  backUp, dismiss, FIRST_BACKUP, issueClient, restartMembers, restore, restoreSurvivor, rotate, startRestored
} from './procedures.ts'
import { hasCaKeys, readClusterId } from './site.ts'

export type Operation = (operator: Operator) => Promise<unknown>

/** Why a restart may go on without a turn although every member runs. */
const NO_TURN = /without a turn: .*(?:one voter|two voters|alarm|is joining)/

export const OPERATIONS = {
  'join': async operator => operator.join(await operator.site.bootSpare()),

  async 'leave' (operator) {
    const { site } = operator
    const host = site.members.findLast(({ isRunning }) => isRunning)!
    if (site.members.length === 1) throw new NotApplicable('the cluster has only one member')
    await operator.run(host, 'leave --timeout=10s')
    await host.service?.exited
    dismiss(site, host)
    host.config.options = undefined
  },

  /** The third host returns with an empty disk. */
  async 'replace' (operator) {
    const { site } = operator
    const [, , host] = site.hosts
    await host.switchOff()
    dismiss(site, host)
    await host.wipe()
    await operator.join(host)
  },

  'restore-on-a-node': async operator => restore(operator, operator.site.node, await backUp(operator)),

  async 'restore-on-a-new-host' (operator) {
    const source = await backUp(operator)
    await restore(operator, await loseSite(operator), source)
  },

  /** The first backup, under the CAs that a node has now. */
  async 'restore-with-pki-dir' (operator) {
    const { node } = operator.site
    await node.mustRun(`cp --archive ${node.memberDir}/pki ${SHARED_DIR}/pki`)
    const args = `--pki-dir=${SHARED_DIR}/pki ${FIRST_BACKUP}`
    await restore(operator, await loseSite(operator), { args, keys: [`${KEY_PREFIX}founded`], ca: node.config.ca })
  },

  'restore-from-a-survivor': async operator => restoreSurvivor(operator),

  /** Stops a drill that was forgotten. */
  async 'fence' (operator) {
    const { args } = await backUp(operator)
    const spare = await operator.site.bootSpare()
    await startRestored(operator, spare, `--no-fence ${args}`)
    const clusterId = await readClusterId(spare)
    await operator.run(operator.site.node, `fence ${clusterId} --yes --host=${spare.address}`)
    await until('the drill has stopped', () => !spare.isRunning)
  },

  /** Undoes a restore that was a mistake. */
  async 'unfence' (operator) {
    const { site } = operator
    // A member without a server gets no order, and keeps running.
    const running = site.members.filter(host => host.isRunning && hasCaKeys(host))
    const { args } = await backUp(operator)
    await startRestored(operator, await site.bootSpare(), `--force --replace-cluster=${site.facts.clusterId} ${args}`)
    for (const host of running) {
      await until(`${host.name} is fenced`, () => !host.isRunning)
      await operator.run(host, 'member unfence --yes')
    }
    site.facts.mayHaveRival = true
    for (const host of running) host.startService()
    await Promise.all(running.map(waitUntilStarted))
  },

  'rotate': rotate,

  async 'renew-ca' (operator) {
    const { site } = operator
    await operator.run(site.node, 'cert renew-ca')
    for (const host of site.members.filter(({ isRunning }) => isRunning)) await operator.run(host, 'member sync')
    await restartMembers(operator)
    await issueClient(operator)
  },

  async 'change-a-setting' (operator) {
    await operator.run(operator.site.node, 'settings set quota-backend-bytes=4294967296')
    await restartMembers(operator)
  },

  'defrag': async operator => operator.run(operator.site.node, 'defrag'),

  async 'maintenance' (operator) {
    const { node } = operator.site
    await operator.run(node, 'maintenance begin --timeout=15s')
    await node.switchOff()
    await operator.boot([node])
    await operator.run(node, 'maintenance end --timeout=1m')
  },

  /** Does what lockkeeper-turn.service does. */
  async 'restart-in-turn' (operator) {
    const { node, members } = operator.site
    const output = await takeTurn(node)
    const hasTurn = output.includes('has the turn')
    if (!hasTurn && members.every(({ isRunning }) => isRunning)) assert.match(output, NO_TURN)
    await operator.restart(node)
    const ending = await operator.run(node, 'member end-turn')
    if (hasTurn) assert.match(ending, /its turn has ended/)
  },

  async 'kill-and-restart' (operator) {
    const { site } = operator
    const hosts = site.hosts.filter(({ isOn }) => isOn)
    await site.switchOff(hosts)
    await operator.boot(hosts)
  }
} satisfies Record<string, Operation>

/** Runs `member take-turn`, and returns its output. If it waits for an operator's turn, ends that as it says. */
async function takeTurn (host: Host): Promise<string> {
  let ending: Promise<unknown> | undefined
  const command = host.start(formatCommand(host, 'member take-turn'), line => {
    const advice = /`lockkeeper (maintenance end \w+)`/.exec(line)?.[1]
    if (advice !== undefined) ending ??= host.run(formatCommand(host, advice))
  })
  assert.equal(await command.exited, 0, command.output())
  await ending
  return command.output()
}

/** Switches every host off, and returns a new one. */
async function loseSite ({ site }: Operator): Promise<Host> {
  await site.switchOff()
  return site.bootSpare()
}
