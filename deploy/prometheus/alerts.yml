# Alert rules for Prometheus. See docs/metrics.md for how to use them.
groups:
  - name: lockkeeper
    rules:
      - alert: LockkeeperNoQuorum
        expr: max by (job) (lockkeeper_ready) == 0 or max by (job) (up{job="lockkeeper"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: etcd has no quorum, or no server answers
          description: etcd takes no writes, and nobody can join. Run `lockkeeper status` on a server to see which voters are missing, and start them.

      - alert: LockkeeperServerDown
        expr: up{job="lockkeeper"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Other servers take over, if there are any. Its log says why it stopped.

      - alert: LockkeeperNoFailureAllowed
        expr: min by (job) (lockkeeper_failure_tolerance) < 1 and max by (job) (sum by (job, instance) (lockkeeper_members{role="voter"})) > 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: If one more voter fails, etcd loses its quorum
          description: Start the missing voters. If one is gone for good, run `lockkeeper member remove ID` and let a new member join.

      - alert: LockkeeperMemberDown
        expr: max by (job) (lockkeeper_members{role="voter", health="unreachable"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} voters do not answer"
          description: "Run `lockkeeper status` to see which. etcd up to 3.5.29 and 3.6.10 lets nobody new in while a voter is down."

      - alert: LockkeeperJoinStuck
        expr: max by (job) ((time() - lockkeeper_join_lock_acquired_timestamp_seconds) and lockkeeper_join_lock_acquired_timestamp_seconds > 0) > 900
        labels: { severity: warning }
        annotations:
          summary: A controller has been joining for {{ $value | humanizeDuration }}
          description: All others wait for it. Run `lockkeeper status` to see which one it is, then read its log. A large database takes longer.

      - alert: LockkeeperJoinersRemoved
        expr: sum by (job) (increase(lockkeeper_join_steps_total{step="evicted"}[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: Controllers are let in but do not start
          description: Read the joiner's log. Usually the other members cannot reach its peer port, or its certificate is not from etcd's CA.

      - alert: LockkeeperEtcdAlarm
        expr: max by (job, alarm) (lockkeeper_etcd_alarm) == 1
        labels: { severity: critical }
        annotations:
          summary: etcd has raised the alarm {{ $labels.alarm }}
          description: "NOSPACE: the database is full and takes no writes; compact and defragment it, then run `etcdctl alarm disarm`. CORRUPT: the members' data differs; see etcd's documentation on data corruption."

      - alert: LockkeeperPaused
        expr: max by (job) (lockkeeper_paused) == 1
        for: 4h
        labels: { severity: info }
        annotations:
          summary: Admission has been paused for four hours
          description: "Nobody new can join. Run `lockkeeper status` to see who paused it and why, and `lockkeeper resume` to end the pause."

      - alert: LockkeeperCertificateExpires
        # Short-lived certificates alert only in the last quarter of their life.
        expr: (lockkeeper_certificate_expiry_timestamp_seconds - time() < 7 * 86400) and (lockkeeper_certificate_expiry_timestamp_seconds - time()) / (lockkeeper_certificate_expiry_timestamp_seconds - lockkeeper_certificate_start_timestamp_seconds) < 0.25
        labels: { severity: critical }
        annotations:
          summary: The certificate `{{ $labels.certificate }}` of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Renew it where it was issued; the server picks up the new file without a restart. Lockkeeper renews its own certificates months ahead.
