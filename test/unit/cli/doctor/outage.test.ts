import t from 'tap'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import { diagnoseSilentEtcd } from '../../../../src/cli/doctor/outage.ts'
import type { ProbedPeer } from '../../../../src/cli/doctor/outage.ts'
import { SYSTEMD_REMEDIES } from '../../../../src/platforms/systemd/platform.ts'

t.test('a frozen member is told from one that waits for its peers', async t => {
  type State = ProbedPeer['state']
  const cases: ReadonlyArray<readonly [local: State, peers: readonly State[], remediation: RegExp]> = [
    ['slow', ['running', 'running'], /frozen.*may be serving/],
    ['slow', ['down', 'down'], /frozen.*disk\.$/],
    ['down', ['running', 'down'], /`systemctl restart etcd`.*may be serving/],
    ['unreachable', ['running', 'down'], /^Check that etcd is running.*may be serving/],
    ['running', ['down', 'unreachable'], /probably has no quorum/],
    ['running', ['down'], /probably has no quorum/],
    ['running', ['down', 'slow'], /^Check that etcd is running/],
    ['running', [], /^Check that etcd is running/]
  ]
  for (const [local, states, remediation] of cases) {
    const peers = states.map(state => ({ url: 'https://peer', state }))
    const finding = diagnoseSilentEtcd(mustWait('EtcdUnreachable', 'no response'), local, peers, SYSTEMD_REMEDIES)
    t.match(finding, { message: `no response. This member is ${local}`, remediation }, [local, ...states].join(', '))
  }
})
