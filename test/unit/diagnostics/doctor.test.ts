import t from 'tap'
import {
  examineCertificates, examineDatabase, examineFlags, examineMembers, examineProxy, examineVersion, examineView
} from '../../../src/diagnostics/doctor.ts'
import type { Advice } from '../../../src/diagnostics/findings.ts'
import { hexId } from '../../../src/admission/rules/types.ts'
import { dead, policy, unstarted, view, voter } from '../../support/views.ts'

const DAY_MS = 24 * 3_600_000
const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]
const pause = { who: 'me', why: 'an upgrade', since: '' }
const replicas = ['a', 'b'].map(id => ({ id, address: '', version: '', caFingerprint: id }))
const certificates = [
  { name: 'A', startsAtMs: -355 * DAY_MS, expiresAtMs: 10 * DAY_MS },
  { name: 'B', startsAtMs: -9 * DAY_MS, expiresAtMs: -DAY_MS },
  { name: 'C', startsAtMs: 0, expiresAtMs: 90 * DAY_MS },
  { name: 'for a day', startsAtMs: -DAY_MS / 2, expiresAtMs: DAY_MS / 2 }
]

type Case = readonly [found: readonly Advice[], levels: ReadonlyArray<Advice['level']>, says?: RegExp]

t.test('the doctor finds what is wrong, and says how bad it is', async t => {
  const table: Record<string, Case> = {
    'a sound cluster': [examineView(view(three), policy), []],
    'a dead voter': [examineView(view([m1, m2, dead(m3)]), policy), ['wrong'], /m3/],
    'two voters that run, and are not connected': [
      examineView(view([m1, voter('m2', { unconnected: [m3.id] }), m3]), policy),
      ['wrong'],
      /m2 \(\w+\) and m3 \(\w+\) run, but have no connection/
    ],
    'a dead voter, to which the others have none':
      [examineView(view([m1, voter('m2', { unconnected: [m3.id] }), dead(m3)]), policy), ['wrong'], /m3/],
    'one that counts a member as gone, which has a connection to it':
      [examineView(view([m1, voter('m2', { unconnected: [m3.id] }), { ...m3, unconnected: [] }]), policy), []],
    'a joiner that no server finds': [
      examineView(view(three, { unreachable: [{ node: 'm4', peerAddress: 'https://m4:2380', leaseId: '1' }] }), policy),
      ['advice'],
      /m4 wants to join, but cannot be reached at https:\/\/m4:2380.*firewalls/
    ],
    'an even number': [examineView(view([m1, m2]), policy), ['advice'], /no more failures than 1/],
    'two members of one name': [
      examineView(view([m1, voter('m2', { name: 'm1' }), m3]), policy),
      ['advice'],
      /2 members are called m1 \(\w+, \w+\)/
    ],
    'two that have not started, and have none yet':
      [examineView(view([...three, unstarted('m4'), unstarted('m5')]), policy), []],
    'a pause': [examineView(view(three, { pause }), policy), ['advice'], /an upgrade/],
    'a pause hides nothing': [
      examineView(view([m1, m2, dead(m3)], { alarms: ['NOSPACE'], pause }), policy),
      ['wrong', 'wrong', 'advice'],
      /NOSPACE.*m3.*an upgrade/s
    ],
    'a full cluster': [examineView(view(three), { ...policy, maxMembers: 3 }), ['advice']],
    'other CAs at other addresses':
      [examineView(view(three, { replicas: replicas.map(one => ({ ...one, address: one.id })) }), policy), []],
    'other CAs': [examineView(view(three, { replicas }), policy), ['wrong'], /--pki-dir/],
    'the newest etcd': [examineVersion('3.6.14', 3), []],
    'one that forgets promotions': [examineVersion('3.5.16', 3), ['advice', 'advice'], /#19557.*3\.5\.26/s],
    'one that may not start': [examineVersion('3.6.1', 3), ['wrong', 'advice'], /#20387/],
    'one without learners': [examineVersion('3.3.27', 3), ['wrong'], /no learners/],
    'a clock that is behind':
      [examineMembers([{ name: 'm1', aheadMs: -9_000 }, { name: 'm2', aheadMs: 900 }]), ['wrong'], /m1 is 9 s behind/],
    'a database that is almost full': [
      examineMembers([{ name: 'm1', dbSize: 1.9e9, quota: 2e9 }, { name: 'm2', dbSize: 1e9, quota: 2e9 }]),
      ['wrong'],
      /1\.9 GB of its quota of 2\.0 GB/
    ],
    'a learner that `member update` has made look like a voter': [
      examineMembers([{ name: 'm1', hasNoVote: true }, { name: 'm2', hasNoVote: false }]),
      ['wrong'],
      /m1 is listed as a voter.*#21694/
    ],
    'certificates':
      [examineCertificates(certificates, 0), ['wrong', 'wrong'], /A expires on 1970-01-11.*B has expired/s],
    'flags that take the fences away':
      [examineFlags('etcd', new Map([['strict-reconfig-check', '0'], ['max-learners', '3']])), ['wrong', 'advice']],
    'a database that has forgotten promotions': [
      examineDatabase('etcd', [hexId(m2.id), hexId(m3.id)], view(three)),
      ['wrong'],
      /m2 .* and m3 .*restart each of them once more/s
    ],
    'one that 3.6 corrects': [examineDatabase('etcd', [hexId(m2.id)], view(three)), []],
    'a proxy between the members':
      [examineProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128']])), ['wrong'], /HTTPS_PROXY/],
    'one that some of them may be excepted from':
      [examineProxy('etcd', new Map([['https_proxy', 'http://proxy:3128'], ['no_proxy', '10.0.0.0/8']])), ['advice']],
    'one that has no say':
      [examineProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128'], ['NO_PROXY', '*']])), []]
  }
  for (const [what, [found, levels, says]] of Object.entries(table)) {
    t.same(found.map(({ level }) => level), levels, what)
    if (says !== undefined) t.match(found.map(finding => `${finding.what} ${finding.todo}`).join('\n'), says, what)
  }
})
