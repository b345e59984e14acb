/**
 * The parts of the state space that the tests explore. Their product is far too large.
 *
 * The model has three voters and a spare host, or three pods, with CAs, signatures and verification at peer ports. It
 * leaves out:
 * - The code around the rules, all data, --new-ca, --pki-dir and plain snapshots.
 * - A second rotation, a rotation in pods, and hosts without the CA keys. No scope combines a rotation with `member
 *   unfence` or a rolled-back disk. Certificates and progress change at once, and there are no clients or tokens.
 * - A stored alert. A split brain counts as reported while a server can detect it.
 * - Asymmetric partitions and delays. Elections and joins are instant.
 * - Learners, scaling, members that leave or have no server, and a restore that is interrupted while it moves files.
 */
import { closeClaim } from '../../../src/platforms/kubernetes/rules.ts'
import { MINUTE } from './events.ts'
import type { Scope } from './explore.ts'
import {
  ALERT_ENDS_WITH_QUORUM, FENCING, HOST_PROMISES, ONE_RESTORE_WINS, ONLY_COMMANDS_STOP, POD_PROMISES, ROTATION_PROMISES
} from './promises.ts'
import { ORIGINAL_BACKUP } from './volumes.ts'
import { addCluster, createMember, createWorld, findNode, takeStep } from './world.ts'
import type { World } from './world.ts'

const VOTER_HOSTS = ['host-0', 'host-1', 'host-2']
const POD_NAMES = ['pod-0', 'pod-1', 'pod-2']

/** Returns a world in which cluster A has been serving on the voters, and has a backup. */
function withServingCluster (empty: World, voters: readonly string[]): World {
  const started = takeStep(empty, {
    apply (world) {
      const data = { clusterId: addCluster(world), voters, published: [], trust: 'old' } as const
      for (const name of voters) Object.assign(findNode(world, name), { member: createMember(data), isRunning: true })
      world.backup = data
      if (world.platform === 'hosts') return
      world.claim = closeClaim(undefined, data.clusterId, [])
      world.secretId = data.clusterId
    }
  })
  return takeStep(started, MINUTE)
}

export const HOSTS = withServingCluster(createWorld('hosts', [...VOTER_HOSTS, 'spare']), VOTER_HOSTS)
/** Its backup lists only host-0, however the cluster grows. */
export const ONE_HOST = withServingCluster(createWorld('hosts', [...VOTER_HOSTS, 'spare']), ['host-0'])
export const EMPTY_PODS = createWorld('pods', POD_NAMES)
export const PODS = withServingCluster(EMPTY_PODS, POD_NAMES)

const ON_HOSTS = { start: HOSTS, promises: HOST_PROMISES }
const IN_PODS = { start: PODS, promises: POD_PROMISES }
/** One voter stands for all three. */
const VOTER_OR_SPARE = { restoreOn: ['host-0', 'spare'], groups: [['host-0'], ['spare'], ['host-0', 'spare']] }
const FIRST_POD = { restoreOn: ['pod-0'], groups: [['pod-0'], ['pod-1', 'pod-2']] }

export const HOST_SCOPES: readonly Scope[] = [{
  name: 'one restore, with any number of outages',
  isLarge: true,
  ...ON_HOSTS,
  ...VOTER_OR_SPARE,
  groups: [['host-0', 'spare']],
  budget: { restore: 1, powerOff: Infinity, partition: Infinity }
}, {
  name: 'one restore, with races',
  isLarge: true,
  ...ON_HOSTS,
  ...VOTER_OR_SPARE,
  budget: { restore: 1, powerOff: 1, partition: 1, powerCut: 1, interrupt: 1, race: 2 }
}, {
  name: 'two restores',
  isLarge: true,
  ...ON_HOSTS,
  ...VOTER_OR_SPARE,
  budget: { restore: 2, partition: 1, powerCut: 1, rejoin: 1 }
}, {
  name: 'concurrent restores',
  start: HOSTS,
  promises: [...HOST_PROMISES, ONE_RESTORE_WINS],
  prelude: ['host-1 loses its disk', 'host-2 loses its disk'],
  restoreOn: ['host-0', 'host-1', 'spare'],
  budget: { restore: 2, race: 1 }
}, {
  name: 'fence and unfence',
  isLarge: true,
  ...ON_HOSTS,
  ...VOTER_OR_SPARE,
  budget: { restore: 1, partition: 1, fence: 2, unfence: 2, powerCut: 1 }
}, {
  name: 'a successor that cannot start',
  start: HOSTS,
  promises: FENCING,
  ...VOTER_OR_SPARE,
  prelude: ['host-1 loses power', 'host-2 loses power'],
  budget: { restore: 1, failStart: 1, powerCut: 1, race: 1 }
}, {
  name: 'a backup with an old member list',
  start: ONE_HOST,
  promises: [ONLY_COMMANDS_STOP, ALERT_ENDS_WITH_QUORUM],
  ...VOTER_OR_SPARE,
  restoreModes: ['restore --assume-lost', 'restore --force'],
  prelude: ['host-1 rejoins A', 'host-2 rejoins A'],
  budget: { restore: 1, loseDisk: 1, powerOff: 1, fence: 1 }
}, {
  name: 'a rival of several members, and its undo',
  start: ONE_HOST,
  promises: HOST_PROMISES,
  groups: [['host-0'], ['host-0', 'spare'], ['host-0', 'host-1']],
  prelude: [
    'a partition cuts off host-0', '`restore --assume-lost` on spare creates B from a backup of A', 'host-1 rejoins B',
    'host-2 rejoins B'
  ],
  budget: { partition: 1, powerOff: 1, fence: 1, unfence: 1 }
}, {
  name: 'lost and rolled-back disks',
  isLarge: true,
  ...ON_HOSTS,
  ...VOTER_OR_SPARE,
  groups: [['host-0']],
  prelude: ['every disk is snapshotted'],
  budget: { restore: 1, partition: 1, loseDisk: 1, rollBack: 1, rejoin: 1 }
}, {
  name: 'a wrong clock',
  start: HOSTS,
  promises: [ONLY_COMMANDS_STOP],
  ...VOTER_OR_SPARE,
  budget: { restore: 1, partition: 1, wrongClock: 1, restart: 1 }
}, {
  name: 'two refreshes from an unrelated cluster',
  ...ON_HOSTS,
  start: { ...HOSTS, backup: ORIGINAL_BACKUP },
  restoreOn: ['host-0', 'host-1'],
  groups: [['host-0']],
  budget: { restore: 2, partition: 1, rejoin: 1 }
}]

/** Cluster B has replaced A, whose other two members are down. */
export const RESTORED_SURVIVOR = [
  'host-1 loses power', 'host-2 loses power', '`restore --assume-lost` on host-0 creates B from its own data'
]
export const FIRST_START = '`rotate-ca start` on host-0'
const ROTATING = { start: HOSTS, promises: ROTATION_PROMISES, rotateOn: ['host-0'] }
const REST_OF_ROTATION = { followRotation: 2, finishRotation: 3 }
/** One host that has started, one that may have, and one without a member. */
const EACH_KIND_OF_HOST = { restoreOn: ['host-0', 'host-1', 'spare'], groups: [['host-0'], ['host-1'], ['spare']] }

export const ROTATION_SCOPES: readonly Scope[] = [{
  name: 'a rotation after a restore',
  ...ROTATING,
  prelude: RESTORED_SURVIVOR,
  budget: { startRotation: 1, finishRotation: 1, abandonRotation: 1, fence: 1 }
}, {
  name: 'a restore during a rotation',
  ...ROTATING,
  restoreOn: ['host-0', 'host-1'],
  restoreModes: ['restore --assume-lost'],
  prelude: [FIRST_START],
  budget: { followRotation: 2, finishRotation: 1, backUp: 1, powerOff: 2, restore: 1 }
}, {
  name: 'a restored cluster that grows and rotates',
  isLarge: true,
  ...ROTATING,
  prelude: [...RESTORED_SURVIVOR, 'spare rejoins B'],
  budget: { startRotation: 1, ...REST_OF_ROTATION, abandonRotation: 1, rejoin: 1, powerOff: 1, fence: 1 }
}, {
  name: 'a restore, a rotation and another restore',
  isLarge: true,
  ...ROTATING,
  restoreOn: ['host-0', 'spare'],
  prelude: RESTORED_SURVIVOR,
  budget: { startRotation: 1, finishRotation: 1, backUp: 1, powerOff: 1, restore: 1 }
}, {
  name: 'a backup and a restore at every step of a rotation',
  isLarge: true,
  ...ROTATING,
  ...EACH_KIND_OF_HOST,
  prelude: [FIRST_START],
  budget: { ...REST_OF_ROTATION, backUp: 1, partition: 1, restore: 1, fence: 1 }
}, {
  name: 'a restore and outages in a rotation that may be abandoned',
  isLarge: true,
  ...ROTATING,
  ...EACH_KIND_OF_HOST,
  prelude: [FIRST_START],
  budget: { followRotation: 2, abandonRotation: 1, partition: 1, restore: 1, powerOff: 1, powerCut: 1, fence: 1 }
}, {
  name: 'two restores during a rotation',
  isLarge: true,
  ...ROTATING,
  ...EACH_KIND_OF_HOST,
  groups: [['host-0']],
  restoreModes: ['restore --assume-lost'],
  prelude: [FIRST_START, 'host-2 loses its disk'],
  budget: { partition: 1, restore: 2, powerOff: 1, fence: 1, race: 1 }
}]

export const POD_SCOPES: readonly Scope[] = [{
  name: 'bootstrap',
  start: EMPTY_PODS,
  promises: POD_PROMISES,
  budget: { loseDisk: 1, restart: 1, resetClaim: 1, race: 2 }
}, {
  name: 'bootstrap, with a copied claim',
  isLarge: true,
  start: EMPTY_PODS,
  promises: POD_PROMISES,
  budget: { loseDisk: 1, copyClaim: 1, resetClaim: 1, deleteSecret: 1, race: 2 }
}, {
  name: 'one restore, with outages',
  ...IN_PODS,
  ...FIRST_POD,
  budget: { restore: 1, partition: 1, apiOutage: 1, powerCut: 1, race: 1 }
}, {
  name: 'two restores, interrupted or concurrent',
  ...IN_PODS,
  restoreOn: ['pod-0', 'pod-1'],
  prelude: ['a partition cuts off pod-0'],
  budget: { restore: 2, interrupt: 1, rerun: 1, race: 1 }
}, {
  name: 'fence and unfence',
  ...IN_PODS,
  ...FIRST_POD,
  budget: { restore: 1, partition: 1, apiOutage: 1, fence: 1, unfence: 2 }
}, {
  name: 'a stale or deleted claim',
  ...IN_PODS,
  ...FIRST_POD,
  budget: { restore: 1, partition: 1, apiOutage: 1, copyClaim: 1, resetClaim: 1, restart: 1 }
}, {
  name: 'lost and rolled-back volumes',
  ...IN_PODS,
  ...FIRST_POD,
  prelude: ['every disk is snapshotted'],
  budget: { restore: 2, loseDisk: 2, rollBack: 1, unfence: 1 }
}, {
  name: 'a wrong clock',
  start: PODS,
  promises: [ONLY_COMMANDS_STOP],
  ...FIRST_POD,
  budget: { restore: 1, partition: 1, wrongClock: 1, unfence: 1 }
}, {
  name: 'a copied statement that a pod is empty',
  ...IN_PODS,
  ...FIRST_POD,
  restoreModes: ['restore'],
  prelude: ['a partition cuts off pod-1 and pod-2', 'pod-1 loses its disk', 'a tool copies the claim'],
  budget: { restore: 1, partition: 1, apiOutage: 1, resetClaim: 1 }
}, {
  name: 'a backup of a restored cluster',
  ...IN_PODS,
  ...FIRST_POD,
  prelude: ['`restore --force` on pod-0 creates B from a backup of A', 'pod-0 takes a backup'],
  budget: { restore: 1, powerOff: 1, loseDisk: 2, resetClaim: 1 }
}, {
  name: 'a new release on copied volumes',
  start: EMPTY_PODS,
  promises: POD_PROMISES,
  ...FIRST_POD,
  budget: { copyVolumes: 1, restore: 1, race: 1 }
}, {
  name: 'a new release on the volumes of another chart',
  start: EMPTY_PODS,
  promises: POD_PROMISES,
  ...FIRST_POD,
  budget: { inheritVolumes: 1, loseDisk: 1, restore: 1, race: 1 }
}, {
  name: 'a migration that is abandoned and repeated',
  start: EMPTY_PODS,
  promises: POD_PROMISES,
  restoreOn: ['pod-0', 'pod-1'],
  prelude: ['every pod gets the volume of another chart'],
  budget: { restore: 2, revertChart: 1, loseDisk: 1, race: 1 }
}, {
  name: 'two imports, interrupted or concurrent',
  isLarge: true,
  start: EMPTY_PODS,
  promises: POD_PROMISES,
  restoreOn: ['pod-0', 'pod-1'],
  prelude: ['another namespace is copied, with its volumes, its claim and its Secrets'],
  budget: { restore: 2, interrupt: 1, rerun: 1, loseDisk: 1, race: 1 }
}, {
  name: 'copies and swapped volumes in a running release',
  isLarge: true,
  ...IN_PODS,
  ...FIRST_POD,
  budget: { copyVolumes: 1, swapVolumes: 2, restore: 1 }
}, {
  name: 'two refreshes from another release',
  ...IN_PODS,
  ...FIRST_POD,
  start: { ...PODS, backup: ORIGINAL_BACKUP },
  budget: { restore: 2, partition: 1, loseDisk: 1 }
}]
