import t from 'tap'
import type { DialResult } from '../../../../../src/lib/dial.ts'
import { assessPeers } from '../../../../../src/platforms/systemd/steps/verify-member.ts'
import type { PeerReachability } from '../../../../../src/platforms/systemd/steps/verify-member.ts'

const CASES: Readonly<Record<string, readonly [Array<DialResult['port']>, PeerReachability]>> = {
  'a sole voter depends on no peer': [[], 'reachable'],
  'one of two peers is enough': [['open', 'closed'], 'reachable'],
  'both peers are stopped': [['closed', 'closed'], 'stopped'],
  'one silent peer cannot have a quorum of its own': [['closed', 'unknown'], 'stopped'],
  'two silent peers can': [['unknown', 'unknown'], 'unknown'],
  'silence alone never counts as stopped': [['unknown'], 'unknown'],
  'the second of five hosts still waits': [['open', 'closed', 'closed', 'closed'], 'stopped'],
  'the third of five does not': [['open', 'open', 'closed', 'closed'], 'reachable'],
  'a reachable peer may form a quorum with silent ones': [['open', 'unknown', 'unknown', 'closed'], 'unknown']
}

t.test('judges the peers of a member that has no leader', async t => {
  for (const [name, [ports, expected]] of Object.entries(CASES)) t.equal(assessPeers(ports), expected, name)
})
