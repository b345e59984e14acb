import t from 'tap'
import {
  diagnoseCertificates, diagnoseDatabase, diagnoseFlags, diagnoseMembers, diagnoseProxy, diagnoseVersion, diagnoseCluster
} from '../../../src/diagnostics/doctor.ts'
import type { Finding } from '../../../src/diagnostics/findings.ts'
import { hexId } from '../../../src/admission/rules/types.ts'
import { dead, policy, unstarted, view, voter } from '../../support/views.ts'

const DAY_MS = 24 * 3_600_000
const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]
const pause = { user: 'me', reason: 'an upgrade', since: '' }
const replicas = ['a', 'b'].map(id => ({ id, address: '', version: '', caFingerprint: id }))
const certificates = [
  { name: 'A', notBeforeMs: -355 * DAY_MS, notAfterMs: 10 * DAY_MS },
  { name: 'B', notBeforeMs: -9 * DAY_MS, notAfterMs: -DAY_MS },
  { name: 'C', notBeforeMs: 0, notAfterMs: 90 * DAY_MS },
  { name: 'for a day', notBeforeMs: -DAY_MS / 2, notAfterMs: DAY_MS / 2 }
]

type Case = readonly [found: readonly Finding[], levels: ReadonlyArray<Finding['severity']>, says?: RegExp]

t.test('the doctor finds what is wrong, and says how bad it is', async t => {
  const table: Record<string, Case> = {
    'a sound cluster': [diagnoseCluster(view(three), policy), []],
    'a dead voter': [diagnoseCluster(view([m1, m2, dead(m3)]), policy), ['error'], /m3/],
    'two voters that run, and are not connected': [
      diagnoseCluster(view([m1, voter('m2', { disconnectedPeers: [m3.id] }), m3]), policy),
      ['error'],
      /m2 \(\w+\) and m3 \(\w+\) run, but have no connection/
    ],
    'a dead voter, to which the others have none':
      [diagnoseCluster(view([m1, voter('m2', { disconnectedPeers: [m3.id] }), dead(m3)]), policy), ['error'], /m3/],
    'one that counts a member as gone, which has a connection to it':
      [diagnoseCluster(view([m1, voter('m2', { disconnectedPeers: [m3.id] }), { ...m3, disconnectedPeers: [] }]), policy), []],
    'a joiner that no server finds': [
      diagnoseCluster(view(three, { unreachable: [{ node: 'm4', peerAddress: 'https://m4:2380', leaseId: '1' }] }), policy),
      ['warning'],
      /m4 wants to join, but cannot be reached at https:\/\/m4:2380.*firewalls/
    ],
    'an even number': [diagnoseCluster(view([m1, m2]), policy), ['warning'], /no more failures than 1/],
    'two members of one name': [
      diagnoseCluster(view([m1, voter('m2', { name: 'm1' }), m3]), policy),
      ['warning'],
      /2 members are called m1 \(\w+, \w+\)/
    ],
    'two that have not started, and have none yet':
      [diagnoseCluster(view([...three, unstarted('m4'), unstarted('m5')]), policy), []],
    'a pause': [diagnoseCluster(view(three, { pause }), policy), ['warning'], /an upgrade/],
    'a pause hides nothing': [
      diagnoseCluster(view([m1, m2, dead(m3)], { alarms: ['NOSPACE'], pause }), policy),
      ['error', 'error', 'warning'],
      /NOSPACE.*m3.*an upgrade/s
    ],
    'a full cluster': [diagnoseCluster(view(three), { ...policy, maxMembers: 3 }), ['warning']],
    'other CAs at other addresses':
      [diagnoseCluster(view(three, { replicas: replicas.map(one => ({ ...one, address: one.id })) }), policy), []],
    'other CAs': [diagnoseCluster(view(three, { replicas }), policy), ['error'], /--pki-dir/],
    'the newest etcd': [diagnoseVersion('3.6.14', 3), []],
    'one that forgets promotions': [diagnoseVersion('3.5.16', 3), ['warning', 'warning'], /#19557.*3\.5\.26/s],
    'one that may not start': [diagnoseVersion('3.6.1', 3), ['error', 'warning'], /#20387/],
    'one without learners': [diagnoseVersion('3.3.27', 3), ['error'], /no learners/],
    'a clock that is behind':
      [diagnoseMembers([{ name: 'm1', clockSkewMs: -9_000 }, { name: 'm2', clockSkewMs: 900 }]), ['error'], /m1 is 9 s behind/],
    'a database that is almost full': [
      diagnoseMembers([{ name: 'm1', dbSizeBytes: 1.9e9, quotaBytes: 2e9 }, { name: 'm2', dbSizeBytes: 1e9, quotaBytes: 2e9 }]),
      ['error'],
      /1\.9 GB of its quota of 2\.0 GB/
    ],
    'a learner that `member update` has made look like a voter': [
      diagnoseMembers([{ name: 'm1', hasRoleMismatch: true }, { name: 'm2', hasRoleMismatch: false }]),
      ['error'],
      /m1 is listed as a voter.*#21694/
    ],
    'certificates':
      [diagnoseCertificates(certificates, 0), ['error', 'error'], /A expires on 1970-01-11.*B has expired/s],
    'flags that take the fences away':
      [diagnoseFlags('etcd', new Map([['strict-reconfig-check', '0'], ['max-learners', '3']])), ['error', 'warning']],
    'a database that has forgotten promotions': [
      diagnoseDatabase('etcd', [hexId(m2.id), hexId(m3.id)], view(three)),
      ['error'],
      /m2 .* and m3 .*restart each of them once more/s
    ],
    'one that 3.6 corrects': [diagnoseDatabase('etcd', [hexId(m2.id)], view(three)), []],
    'a proxy between the members':
      [diagnoseProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128']])), ['error'], /HTTPS_PROXY/],
    'one that some of them may be excepted from':
      [diagnoseProxy('etcd', new Map([['https_proxy', 'http://proxy:3128'], ['no_proxy', '10.0.0.0/8']])), ['warning']],
    'one that has no say':
      [diagnoseProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128'], ['NO_PROXY', '*']])), []]
  }
  for (const [what, [found, levels, says]] of Object.entries(table)) {
    t.same(found.map(({ severity: level }) => level), levels, what)
    if (says !== undefined) t.match(found.map(finding => `${finding.message} ${finding.remediation}`).join('\n'), says, what)
  }
})
