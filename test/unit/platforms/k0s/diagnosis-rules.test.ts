import t from 'tap'
import type { FindingCode } from '../../../../src/api/schemas/finding-codes.ts'
import { diagnoseK0sRun } from '../../../../src/platforms/k0s/diagnosis-rules.ts'
import type { K0sRunFacts } from '../../../../src/platforms/k0s/diagnosis-rules.ts'

const STARTED_VOTER: K0sRunFacts = {
  service: 'running',
  restartCount: 0,
  isGuarded: true,
  hasToken: true,
  isResponding: false,
  isEtcdListening: false,
  membership: 'viable'
}

const CASES: Record<string, [Partial<K0sRunFacts>, FindingCode | undefined]> = {
  'healthy after earlier exits': [{ isResponding: true, isEtcdListening: true, restartCount: 3 }, undefined],
  'started by hand': [{ service: 'stopped', isResponding: true, isEtcdListening: true }, undefined],
  'restarted without quorum': [{ membership: 'minority', isEtcdListening: true, restartCount: 3 }, undefined],
  'etcd runs, but its peers are unknown': [{ membership: 'unknown', isEtcdListening: true }, undefined],
  'stopped, without data or guard': [{ service: 'stopped', membership: 'none', isGuarded: false }, undefined],
  'stopped after earlier exits': [{ service: 'stopped', restartCount: 3 }, 'K0sStopped'],
  'stopped on every controller': [{ service: 'stopped', membership: 'minority' }, 'K0sStopped'],
  'never started': [{ service: 'stopped', membership: 'none' }, 'K0sStopped'],
  'a bad k0s flag': [{ service: 'restart-pending' }, 'K0sExiting'],
  'a bad k0s flag on a joiner': [{ service: 'restart-pending', membership: 'none' }, 'K0sExiting'],
  'a bad k0s flag on every controller': [{ service: 'restart-pending', membership: 'minority' }, 'K0sExiting'],
  'an unreadable configuration': [{ service: 'restart-pending', membership: 'unknown' }, 'K0sExiting'],
  'the start limit': [{ service: 'failed' }, 'K0sExiting'],
  'a bad etcd flag': [{}, 'K0sNotReady'],
  'a bad etcd flag on every controller': [{ membership: 'minority' }, 'K0sNotReady'],
  'a bad etcd flag at the bootstrap': [{ membership: 'none', hasToken: false }, 'K0sNotReady'],
  'etcd has exited under a running k0s': [{ isResponding: true }, 'K0sNotReady'],
  'a bad kube-apiserver flag': [{ isEtcdListening: true }, 'K0sNotReady'],
  'a bad kube-apiserver flag, after an exit': [{ isEtcdListening: true, restartCount: 1 }, 'K0sExiting'],
  'not admitted': [{ membership: 'none' }, 'K0sJoining'],
  'a blocked peer port, after an exit': [{ membership: 'none', isEtcdListening: true, restartCount: 1 }, 'K0sJoining']
}

t.test('tells a fault of k0s from a lost quorum, and names the journal unless k0s is stopped', async t => {
  for (const [name, [facts, code]] of Object.entries(CASES)) {
    const finding = diagnoseK0sRun({ ...STARTED_VOTER, ...facts })
    t.equal(finding?.code, code, name)
    if (finding === undefined) continue
    t.match(finding.remediation, code === 'K0sStopped' ? 'systemctl start' : 'journalctl -u k0scontroller', name)
    t.notMatch(finding.remediation, 'Quorum is lost', name)
  }
})

t.test('mentions silent voters and a missing guard only if they were observed', async t => {
  t.notMatch(diagnoseK0sRun(STARTED_VOTER)?.remediation, /other voters|install server/)
  t.match(diagnoseK0sRun({ ...STARTED_VOTER, membership: 'minority' })?.remediation, 'other voters')
  t.match(diagnoseK0sRun({ ...STARTED_VOTER, isGuarded: false })?.remediation, 'install server')
})

t.test('warns of outdated data before it advises starting a voter', async t => {
  for (const service of ['stopped', 'failed'] as const) {
    t.match(diagnoseK0sRun({ ...STARTED_VOTER, service })?.remediation, /second cluster.*Rejoin.*systemctl start/)
  }
})
