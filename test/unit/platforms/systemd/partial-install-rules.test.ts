import t from 'tap'
import type { MissingService } from '../../../../src/member/platform.ts'
import {
  decideMissingService, isPartialInstall, wouldStartRestoredCluster
} from '../../../../src/platforms/systemd/partial-install-rules.ts'
import type { SetupFacts, UnitFacts } from '../../../../src/platforms/systemd/partial-install-rules.ts'

t.test('a service is missing only if the installer never set it up', async t => {
  const member = { isFenced: false, isEnabled: false, hasChecksum: false, isListening: false }
  const server = { isExpected: true, isEnabled: false, hasRun: false }
  const running = { isFenced: false, isEnabled: true, hasChecksum: true, isListening: true }
  const formerServer = { ...server, hasRun: true }
  const cases: ReadonlyArray<readonly [string, Partial<SetupFacts>, MissingService | undefined]> = [
    ['interrupted before etcd.service', {}, 'member'],
    ['interrupted before the checksum', { member: { ...member, isEnabled: true } }, 'server'],
    ['interrupted before the server', { member: running }, 'server'],
    ['uninstalled, or managed by hand', { isManagedByInstaller: false }, undefined],
    ['a restore has yielded', { member: { ...member, isFenced: true } }, undefined],
    ['another process runs the member', { member: { ...member, isListening: true } }, undefined],
    ['both services were disabled', { member: { ...member, hasChecksum: true }, server: formerServer }, undefined],
    ['the server has yet to start', { member: running, server: { ...server, isEnabled: true } }, undefined],
    ['the server was uninstalled', { member: running, server: formerServer }, undefined],
    ['the node has no CA keys', { member: running, server: { ...server, isExpected: false } }, undefined],
    ['the sync is stopped', { member: running, server: formerServer, isSyncStopped: true }, 'sync'],
    ['so is etcd', { member: { ...running, isListening: false }, server: formerServer, isSyncStopped: true }, undefined]
  ]
  const defaults = { isManagedByInstaller: true, member, server, isSyncStopped: false }
  for (const [name, facts, expected] of cases) {
    t.equal(decideMissingService({ ...defaults, ...facts }), expected, name)
  }
})

t.test('an install is partial only if there is no sign of etcd.service', async t => {
  const partial: UnitFacts =
    { hasSyncUnit: true, hasMemberUnit: false, isMemberEnabled: false, memberStatus: 'stopped' }
  const cases: ReadonlyArray<readonly [string, Partial<UnitFacts>, boolean]> = [
    ['interrupted before etcd.service', {}, true],
    ['never installed', { hasSyncUnit: false }, false],
    ['the unit was masked or edited', { hasMemberUnit: true }, false],
    ['the unit was deleted, but is enabled', { isMemberEnabled: true }, false],
    ['the unit was deleted, but is running', { memberStatus: 'running' }, false],
    ['the unit was deleted, but is waiting for quorum', { memberStatus: 'starting' }, false]
  ]
  for (const [name, facts, expected] of cases) t.equal(isPartialInstall({ ...partial, ...facts }), expected, name)
})

t.test('an install would start a restored cluster only if it keeps the data, and no boot would start it', async t => {
  const interrupted = { hasUnfinishedRestore: true, isMemberEnabled: false, willMoveAside: false }
  const cases = [
    ['on a spare host', {}, true],
    ['without a restore', { hasUnfinishedRestore: false }, false],
    ['an upgrade of a restored member that starts at boot', { isMemberEnabled: true }, false],
    ['a rejoin', { willMoveAside: true }, false]
  ] as const
  for (const [name, facts, expected] of cases) {
    t.equal(wouldStartRestoredCluster({ ...interrupted, ...facts }), expected, name)
  }
})
