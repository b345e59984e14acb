import t from 'tap'
import { agreeWith } from '../../../../src/member/preflight/compatibility.ts'
import { parseVersion } from '../../../../src/etcd/version.ts'

const GIB = 1024 ** 3

function agree (etcd: object, etcdFlags: readonly string[] = [], clockAheadMs = 0, version = '3.6.17'): string[] {
  const trial = { status: 200, json: { verdict: 'admit', etcd }, text: '', retryAfterMs: undefined, clockAheadMs }
  return agreeWith(trial, { version: parseVersion(version)!, etcdFlags })
}

t.test('a joiner takes over what all members should have in common', async t => {
  t.same(agree({ versions: ['3.6.17'], quotaBytes: 8 * GIB, heartbeatMs: 500, electionMs: 5_000 }), [
    `--quota-backend-bytes=${8 * GIB}`, '--heartbeat-interval=500', '--election-timeout=5000'
  ])
  t.same(agree({ versions: [], quotaBytes: 2 * GIB }), [], 'etcd\'s defaults need no flag')
  t.same(agree({}), [], 'an older server says nothing')
})

t.test('what its user wants stays, unless it would harm the cluster', async t => {
  const theirs = { quotaBytes: 4 * GIB, heartbeatMs: 100 }
  const withQuota = (bytes: number): string[] => agree(theirs, [`--quota-backend-bytes=${bytes}`])
  for (const bytes of [4 * GIB, 8 * GIB, -1]) t.same(withQuota(bytes), ['--heartbeat-interval=100'])
  for (const bytes of [3 * GIB, 0]) t.throws(() => withQuota(bytes), /nobody can write/)
  t.throws(() => agree(theirs, ['--heartbeat-interval', '300']), /--heartbeat-interval=300 cannot be used/)
})

t.test('an etcd that would not start in this cluster does not ask to join it', async t => {
  t.same(agree({ versions: ['3.6.17', '3.5.30'] }), [], 'an upgrade is under way')
  t.throws(() => agree({ versions: ['3.7.0'] }), /etcd 3\.6\.17 of this host cannot join a cluster of etcd 3\.7\.0/)
  t.throws(() => agree({ versions: ['3.5.30'] }, [], 0, '3.7.4'), /install etcd 3\.5/)
})

t.test('clocks that are far apart are told before they break certificates', async t => {
  t.same(agree({}, [], 60_000), [])
  t.throws(() => agree({}, [], 12 * 60_000), /this host's clock is 12 minutes behind the server's/)
  t.throws(() => agree({}, [], -12 * 60_000), /12 minutes ahead of the server's/)
})
