import t from 'tap'
import { parseMetrics } from '../../../../src/etcd/probe/metrics.ts'

t.test('extracts member state from the Prometheus text format', async t => {
  const text = [
    '# TYPE etcd_server_has_leader gauge',
    'etcd_disk_backend_commit_duration_seconds_sum 0.25',
    'etcd_disk_backend_commit_duration_seconds_count 7',
    'etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 3',
    'etcd_disk_wal_fsync_duration_seconds_sum 1.5',
    'etcd_disk_wal_fsync_duration_seconds_count 40',
    'etcd_server_leader_changes_seen_total 2',
    'etcd_server_slow_apply_total 0',
    'etcd_debugging_mvcc_current_revision 42',
    'etcd_mvcc_db_total_size_in_bytes 20480',
    'etcd_mvcc_db_total_size_in_use_in_bytes 16384',
    'etcd_network_active_peers{Local="ffffffffffffffff",Remote="a"} 1',
    'etcd_network_active_peers{Local="ffffffffffffffff",Remote="b"} 0',
    // A new member counts a peer twice if it has also sent to it before it applied its addition.
    'etcd_network_active_peers{Local="ffffffffffffffff",Remote="c"} 2',
    'etcd_network_peer_received_bytes_total{From="a"} 1.5e+06',
    'etcd_server_has_leader 1',
    'etcd_server_is_leader 1',
    'etcd_server_id{server_id="ffffffffffffffff"} 1',
    'etcd_server_is_learner 0',
    'etcd_server_proposals_applied_total 1.234566e+06',
    'etcd_server_proposals_committed_total 1.234567e+06',
    'etcd_server_quota_backend_bytes 2.147483648e+09',
    'etcd_server_version{server_version="3.5.16"} 1',
    'go_goroutines 120',
    'etcd_debugging_mvcc_compact_revision -1',
    'process_max_fds 1.048576e+06',
    'process_open_fds 42'
  ].join('\n')
  t.strictSame(parseMetrics(text), {
    memberId: '18446744073709551615',
    version: '3.5.16',
    compactRevision: -1,
    hasLeader: true,
    isLeader: true,
    isLearner: false,
    dbSizeBytes: 20_480,
    dbSizeInUseBytes: 16_384,
    quotaBytes: 2 ** 31,
    committedIndex: 1_234_567,
    appliedIndex: 1_234_566,
    revision: 42,
    descriptors: { open: 42, limit: 1_048_576 },
    connectedPeers: ['10', '12'],
    disconnectedPeers: ['11'],
    receivedBytes: new Map([['10', 1_500_000]]),
    counters: { walFsyncs: 40, walFsyncSeconds: 1.5, commits: 7, commitSeconds: 0.25, slowApplies: 0, leaderChanges: 2 }
  })
})

t.test('distinguishes a missing gauge from a gauge that is zero', async t => {
  t.equal(parseMetrics('').hasLeader, undefined)
  t.equal(parseMetrics('etcd_server_has_leader 0\n').hasLeader, false)
})

t.test('ignores malformed and unrelated samples', async t => {
  const lines = [
    'etcd_server_has_leader NaN',
    'etcd_server_has_leader_total 1',
    'etcd_server_id{server_id="not-hex"} 1',
    'etcd_server_proposals_applied_total 1.5',
    'etcd_server_proposals_committed_total 1e+30',
    'etcd_server_quota_backend_bytes 0',
    'etcd_network_active_peers{Local="a",Remote="10000000000000000"} 0',
    'etcd_network_active_peers{Local="a",Remote="bb} 0'
  ]
  for (const line of lines) t.strictSame(parseMetrics(line), parseMetrics(''), line)
})

t.test('parses hostile input in linear time', async t => {
  // At this size, a quadratic parser exceeds the test timeout.
  const sizeBytes = 2 ** 22
  for (const pattern of ['etcd_', 'etcd_a{\n', 'etcd_a{\r', 'server_id="', ',', ' ', '} 1']) {
    const text = `etcd_server_id{${pattern.repeat(sizeBytes / pattern.length)}} 1`
    t.equal(parseMetrics(text).memberId, undefined, JSON.stringify(pattern))
  }
})
