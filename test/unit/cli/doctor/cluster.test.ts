import t from 'tap'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import type { Finding } from '../../../../src/api/status/findings.ts'
import {
  diagnoseCluster, diagnoseFlags, diagnoseMembers, diagnoseProxy, diagnoseVersion
} from '../../../../src/cli/doctor/cluster.ts'
import { NO_NETWORK } from '../../../../src/cluster/bootstrap/staging.ts'
import { dead, policy, unstarted, view, voter } from '../../../support/views.ts'

const DAY_MS = 24 * 3_600_000
const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const disconnectedM2 = voter('m2', { disconnectedPeers: [m3.id] })
const voters = [m1, m2, m3]
const pause = { user: 'me', reason: 'an upgrade', since: '' }
const replicas = ['a', 'b'].map(id => ({ id, address: '', version: '', caFingerprint: id }))
const separateReplicas = replicas.map(replica => ({ ...replica, address: replica.id }))
const blockedJoiners = [
  { node: 'm4', peerAddress: 'https://m4:2380', reason: 'JoinerUnreachable', detail: '', key: '', leaseId: '1' }
] as const
const certificateHolders = [
  { name: 'A', notBeforeMs: -355 * DAY_MS, notAfterMs: 10 * DAY_MS },
  { name: 'B', notBeforeMs: -9 * DAY_MS, notAfterMs: -DAY_MS },
  { name: 'C', notBeforeMs: 0, notAfterMs: 90 * DAY_MS },
  { name: 'short-lived', notBeforeMs: -DAY_MS / 2, notAfterMs: DAY_MS / 2 },
  { name: 'backdated', notBeforeMs: -340_000, notAfterMs: 20_000 }
].map(({ name, ...certificate }) => voter(name, { certificate }))

type Case = readonly [findings: readonly Finding[], severities: ReadonlyArray<Finding['severity']>, pattern?: RegExp]

t.test('reports each problem with the expected severity', async t => {
  const cases: Record<string, Case> = {
    'healthy cluster': [diagnoseCluster(view(voters), policy), []],
    'dead voter': [diagnoseCluster(view([m1, m2, dead(m3)]), policy), ['error'], /m3/],
    'two running voters that are disconnected': [
      diagnoseCluster(view([m1, disconnectedM2, m3]), policy),
      ['error'],
      /m2 \(\w+\) and m3 \(\w+\).*not connected/
    ],
    'dead voter is not also reported as disconnected':
      [diagnoseCluster(view([m1, disconnectedM2, dead(m3)]), policy), ['error'], /m3/],
    'disconnection that the other voter contradicts':
      [diagnoseCluster(view([m1, disconnectedM2, { ...m3, connectedPeers: [m2.id] }]), policy), []],
    'unreachable joiner': [
      diagnoseCluster(view(voters, { blockedJoiners }), policy),
      ['warning'],
      /m4 .*reach.*https:\/\/m4:2380.*firewalls/
    ],
    'even number of voters': [diagnoseCluster(view([m1, m2]), policy), ['warning'], /2 voters. An even number/],
    'duplicate member names': [
      diagnoseCluster(view([m1, voter('m2', { name: 'm1' }), m3]), policy),
      ['warning'],
      /2 members are named m1 \(\w+, \w+\)/
    ],
    'empty names of unstarted members are not duplicates':
      [diagnoseCluster(view([...voters, unstarted('m4'), unstarted('m5')]), policy), []],
    'paused admission': [diagnoseCluster(view(voters, { pause }), policy), ['warning'], /an upgrade/],
    'a pause does not hide other findings': [
      diagnoseCluster(view([m1, m2, dead(m3)], { alarms: ['NOSPACE'], pause }), policy),
      ['error', 'error', 'warning'],
      /m3.*NOSPACE.*first start or remove.*an upgrade/s
    ],
    'full cluster': [diagnoseCluster(view(voters), { ...policy, maxMembers: 3 }), ['warning']],
    'different CAs at different addresses': [
      diagnoseCluster(view(voters, { replicas: separateReplicas }), policy),
      []
    ],
    'different CAs at the same address': [diagnoseCluster(view(voters, { replicas }), policy), ['error'], /ca\.key/],
    'etcd version without known bugs': [diagnoseVersion('3.6.14', 3), []],
    'etcd version that does not persist promotions':
      [diagnoseVersion('3.5.16', 3), ['warning', 'warning'], /#19557.*3\.5\.26/s],
    'etcd version that may fail to start after an upgrade':
      [diagnoseVersion('3.6.1', 3), ['error', 'warning'], /#20387/],
    'etcd version without learner support': [
      diagnoseCluster(view(voters.map(member => ({ ...member, version: '3.3.27', supportsLearners: false }))), policy),
      ['error'],
      /3\.3\.27, which has no learners/
    ],
    'clock skew': [
      diagnoseMembers([{ name: 'm1', clockSkewMs: -9_000 }, { name: 'm2', clockSkewMs: 900 }]),
      ['error'],
      /m1 is 9 s behind/
    ],
    'learner listed as a voter after `member update`': [
      diagnoseMembers([{ name: 'm1', hasRoleMismatch: true }, { name: 'm2', hasRoleMismatch: false }]),
      ['error'],
      /m1 is listed as a voter.*#21694/
    ],
    'expiring and expired certificates':
      [collectFindings(view(certificateHolders), policy, 0), ['error', 'error'], /A .*on 1970-01-11.*B .*expired/s],
    'flags that disable safety checks':
      [diagnoseFlags('etcd', new Map([['strict-reconfig-check', '0'], ['max-learners', '3']])), ['error', 'warning']],
    'proxy without NO_PROXY':
      [diagnoseProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128']])), ['error'], /HTTPS_PROXY/],
    'proxy with a partial NO_PROXY':
      [diagnoseProxy('etcd', new Map([['https_proxy', 'http://proxy:3128'], ['no_proxy', '10.0.0.0/8']])), ['warning']],
    'the temporary etcd of a restore': [diagnoseProxy('etcd', new Map(Object.entries(NO_NETWORK))), []],
    'proxy with NO_PROXY=*':
      [diagnoseProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128'], ['NO_PROXY', '*']])), []]
  }
  for (const [name, [findings, severities, pattern]] of Object.entries(cases)) {
    t.same(findings.map(({ severity }) => severity), severities, name)
    const text = findings.map(({ message, remediation }) => `${message} ${remediation}`).join('\n')
    if (pattern !== undefined) t.match(text, pattern, name)
  }
})

t.test('suggests removing a voter only if the cluster has quorum', async t => {
  for (const missing of [dead(m3), { ...dead(m3), peer: 'foreign' } as const]) {
    t.match(collectFindings(view([m1, m2, missing]), policy), [{ remediation: 'lockkeeper member remove' }])
    const [finding] = collectFindings(view([m1, missing], { stale: true }), policy)
    t.match(finding?.remediation, 'Quorum is lost')
    t.notMatch(finding?.remediation, /member remove|erase/)
  }
})
