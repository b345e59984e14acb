# Prometheus alerting rules. See docs/metrics.md for setup instructions.
groups:
  - name: lockkeeper
    rules:
      - alert: LockkeeperNoQuorum
        expr: max by (job) (lockkeeper_ready) == 0 and max by (job) (lockkeeper_no_quorum) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Too many etcd voters are down or have no leader
          description: Without quorum, etcd cannot accept writes. Run `lockkeeper status` on a server to see which voters are missing, and start them.
          runbook: docs/runbooks.md#quorum-is-lost
          manual: lockkeeper docs runbooks#quorum-is-lost

      - alert: LockkeeperQuorumUnknown
        expr: (max by (job) (lockkeeper_ready) == 0 unless max by (job) (lockkeeper_no_quorum) == 1) or max by (job) (up{job="lockkeeper"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No Lockkeeper server can confirm that etcd has quorum
          description: etcd is slow or unreachable, all servers are down, or Prometheus's token no longer works, as after a restore. Joins are blocked, but etcd may still be serving. Run `lockkeeper doctor` on a server before you change anything.
          runbook: docs/runbooks.md#down-slow-or-unreachable
          manual: lockkeeper docs runbooks#down-slow-or-unreachable

      - alert: LockkeeperServerDown
        expr: up{job="lockkeeper"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Lockkeeper server {{ $labels.instance }} is down
          description: Any remaining server replicas take over. Check this server's log for the cause.
          runbook: docs/runbooks.md#a-server-is-down
          manual: lockkeeper docs runbooks#a-server-is-down

      - alert: LockkeeperNoFailureTolerance
        # A voter in maintenance lowers the tolerance on purpose.
        expr: >-
          min by (job) (lockkeeper_failure_tolerance + on (job, instance) lockkeeper_members_in_maintenance{role="voter"} or on (job, instance) lockkeeper_failure_tolerance) < 1
          and max by (job) (sum by (job, instance) (lockkeeper_members{role="voter"})) > 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: etcd will lose quorum if one more voter fails
          description: Run `lockkeeper status` to see which voters are not healthy, and what to do about each.
          runbook: docs/runbooks.md#down-slow-or-unreachable
          manual: lockkeeper docs runbooks#down-slow-or-unreachable

      - alert: LockkeeperTwoVoters
        # Removing a dead member of three ends the alert above. A cluster that grows has two voters only briefly.
        expr: max by (job) (sum by (job, instance) (lockkeeper_members{role="voter"})) == 2
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: etcd has had only two voters for an hour
          description: The failure of either voter costs the quorum. Join a third member. If one was removed, its replacement has not joined.
          runbook: docs/runbooks.md#a-member-is-permanently-lost
          manual: lockkeeper docs runbooks#a-member-is-permanently-lost

      - alert: LockkeeperMemberDown
        # A voter in maintenance is expected to be down.
        expr: >-
          max by (job) (sum by (job, instance) (
            lockkeeper_members{role="voter", health=~"down|unreachable"} - lockkeeper_members_in_maintenance
            or lockkeeper_members{role="voter", health=~"down|unreachable"}
          )) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} voters are down or unreachable"
          description: "Run `lockkeeper status` to identify them. etcd up to 3.5.29 and 3.6.10 rejects new members while a voter is down."
          runbook: docs/runbooks.md#down-slow-or-unreachable
          manual: lockkeeper docs runbooks#down-slow-or-unreachable

      - alert: LockkeeperMaintenanceOverdue
        expr: time() - min by (job, member, user, reason) (lockkeeper_maintenance_start_timestamp_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: Member {{ $labels.member }} has been in maintenance for {{ $value | humanizeDuration }}
          description: "{{ $labels.user }} began it ({{ $labels.reason }}). No other host gets a turn, and the member does not count toward the failure tolerance. Run `lockkeeper status`, which prints the command that ends it."
          runbook: docs/runbooks.md#patch-or-reboot-the-hosts
          manual: lockkeeper docs runbooks#patch-or-reboot-the-hosts

      - alert: LockkeeperMemberSlow
        # An overloaded member misses only some of the probes.
        expr: max by (job) (avg_over_time(lockkeeper_members{role="voter", health="slow"}[5m])) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Voters are running, but do not respond in time
          description: Run `lockkeeper doctor` to identify them and the cause. Removing or restarting a member usually adds to the load.
          runbook: docs/runbooks.md#the-cluster-is-slow
          manual: lockkeeper docs runbooks#the-cluster-is-slow

      - alert: LockkeeperMemberStalled
        expr: max by (job) (lockkeeper_members{role="voter", health="stalled"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Voters respond, but apply nothing
          description: They do not count toward the failure tolerance. Run `lockkeeper status` to identify them, and do not stop another member.
          runbook: docs/runbooks.md#a-members-data-is-corrupt
          manual: lockkeeper docs runbooks#a-members-data-is-corrupt

      - alert: LockkeeperJoinStuck
        expr: max by (job) ((time() - lockkeeper_join_lock_acquired_timestamp_seconds) and lockkeeper_join_lock_acquired_timestamp_seconds > 0) > 900
        labels: { severity: warning }
        annotations:
          summary: A controller has been joining for {{ $value | humanizeDuration }}
          description: This join blocks all other joiners. Run `lockkeeper status` to identify the node, then check its log. Slow joins are expected with a large database. A long `lockkeeper defrag` holds the same lock.
          runbook: docs/runbooks.md#joins-are-blocked
          manual: lockkeeper docs runbooks#joins-are-blocked

      - alert: LockkeeperFrequentEvictions
        expr: sum by (job) (increase(lockkeeper_join_steps_total{step="evicted"}[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: Joiners are repeatedly evicted before promotion
          description: Check the joiner's log. Usually the other members cannot reach its peer port, or its certificate is not signed by the etcd CA.
          runbook: docs/runbooks.md#joins-are-blocked
          manual: lockkeeper docs runbooks#joins-are-blocked

      - alert: LockkeeperDatabaseAlmostFull
        # The value is the fraction of the quota that is in use, which is about what a defragmentation leaves.
        expr: >-
          max by (job, member) (lockkeeper_member_db_size_in_use_bytes / lockkeeper_member_db_quota_bytes)
          and max by (job, member) (lockkeeper_member_db_size_bytes / lockkeeper_member_db_quota_bytes) >= 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The database of member {{ $labels.member }} has reached 80% of its quota
          description: >-
            etcd rejects writes at the quota.
            {{ if lt $value 0.8 }}Run `lockkeeper defrag`, which would shrink the database to about {{ $value | humanizePercentage }} of it.
            {{- else }}Defragmenting alone would not help, because {{ $value | humanizePercentage }} of it is in use. Delete unneeded keys and run `lockkeeper defrag --compact`, or raise the quota.{{ end }}
          runbook: docs/runbooks.md#the-database-is-full-nospace
          manual: lockkeeper docs runbooks#the-database-is-full-nospace

      - alert: LockkeeperEtcdAlarm
        expr: max by (job, alarm) (lockkeeper_etcd_alarm) == 1
        labels: { severity: critical }
        annotations:
          summary: etcd alarm {{ $labels.alarm }} is active
          description: "NOSPACE: the database is full and rejects writes; `lockkeeper status` says how to make room and clear the alarm. CORRUPT: the members' data is inconsistent; see etcd's documentation on data corruption."
          runbook: docs/runbooks.md#etcd-has-raised-an-alarm
          manual: lockkeeper docs runbooks#etcd-has-raised-an-alarm

      - alert: LockkeeperPaused
        expr: max by (job) (lockkeeper_paused) == 1
        for: 4h
        labels: { severity: info }
        annotations:
          summary: Admission has been paused for four hours
          description: "New members cannot join. Run `lockkeeper status` to see who paused it and why, and `lockkeeper resume` to resume admission."
          runbook: docs/runbooks.md#joins-are-blocked
          manual: lockkeeper docs runbooks#joins-are-blocked

      - alert: LockkeeperCertificateExpiringSoon
        # Short-lived certificates alert only in the last quarter of their lifetime.
        expr: (lockkeeper_certificate_expiry_timestamp_seconds - time() < 7 * 86400) and (lockkeeper_certificate_expiry_timestamp_seconds - time()) / lockkeeper_certificate_lifetime_seconds < 0.25
        labels: { severity: critical }
        annotations:
          summary: The certificate `{{ $labels.certificate }}` of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Obtain a new certificate from its issuer. The server picks up the new file without a restart. Certificates issued by Lockkeeper are renewed automatically, but never outlive their CA. For `ca` and `etcd-ca`, see LockkeeperCaExpiringSoon.
          runbook: docs/runbooks.md#a-certificate-is-about-to-expire
          manual: lockkeeper docs runbooks#a-certificate-is-about-to-expire

      - alert: LockkeeperCaExpiringSoon
        expr: lockkeeper_certificate_expiry_timestamp_seconds{certificate=~"ca|etcd-ca"} - time() < 90 * 86400
        labels: { severity: warning }
        annotations:
          summary: The CA `{{ $labels.certificate }}` that {{ $labels.instance }} has loaded expires in {{ $value | humanizeDuration }}
          description: Every certificate expires with its CA, which stops the cluster. Run `lockkeeper doctor`, which names the CA and says how to renew it. The alert ends when this node has restarted with the renewed one.
          runbook: docs/runbooks.md#a-ca-is-about-to-expire
          manual: lockkeeper docs runbooks#a-ca-is-about-to-expire

      - alert: LockkeeperMemberCertificateExpiringSoon
        # Certificates are renewed when a third of their lifetime remains. Every server reports every member.
        expr: (max by (job, member) (lockkeeper_member_certificate_expiry_timestamp_seconds) - time() < 30 * 86400) and (max by (job, member) (lockkeeper_member_certificate_expiry_timestamp_seconds) - time()) / max by (job, member) (lockkeeper_member_certificate_lifetime_seconds) < 0.25
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The certificate of member {{ $labels.member }} expires in {{ $value | humanizeDuration }}
          description: After it expires, the other members and clients reject new connections to this member. Run `lockkeeper member sync` on its host to renew the certificate or to see why renewal fails. If another tool issued it, renew it with that tool.
          runbook: docs/runbooks.md#a-certificate-is-about-to-expire
          manual: lockkeeper docs runbooks#a-certificate-is-about-to-expire

      - alert: LockkeeperClientCertificateExpiringSoon
        # Every server reports every client. The series ends a tenth of the lifetime after the expiry.
        expr: max by (job, client, issued_on, directory) (lockkeeper_client_certificate_expiry_timestamp_seconds) - time() < max by (job, client, issued_on, directory) (lockkeeper_client_certificate_lifetime_seconds) / 10
        labels: { severity: warning }
        annotations:
          summary: The certificate of the client {{ $labels.client }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}
          description: It was written to {{ $labels.directory }} on {{ $labels.issued_on }}. After it expires, the client fails at its next connection, such as when etcd restarts. `lockkeeper status` prints the commands that renew it or forget it.
          runbook: docs/runbooks.md#a-client-certificate-is-about-to-expire
          manual: lockkeeper docs runbooks#a-client-certificate-is-about-to-expire

      - alert: LockkeeperSplitBrain
        expr: max by (job) (lockkeeper_split_brain) > 0
        labels: { severity: critical }
        annotations:
          summary: Two clusters are serving copies of the same data
          description: A backup was restored while the original cluster was still serving, and clients can write to both. Run `lockkeeper doctor`, and then `lockkeeper fence` on the cluster that you keep.
          runbook: docs/runbooks.md#two-clusters-are-serving-split-brain
          manual: lockkeeper docs runbooks#two-clusters-are-serving-split-brain

      - alert: LockkeeperClustersShareUrl
        # A load balancer may show the other cluster only now and then, or be out of the servers' reach.
        expr: >-
          max by (job) (max_over_time(lockkeeper_external_url_other_clusters[5m])) > 0
          or max by (job) (count by (job, external_url) (group by (job, external_url, cluster_id) (lockkeeper_cluster_info{external_url!=""}))) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The external URL leads to more than one cluster
          description: New hosts can join either cluster, and clients that use its name can write to both. Run `lockkeeper doctor`, which names the clusters.
          runbook: docs/runbooks.md#two-clusters-share-one-url
          manual: lockkeeper docs runbooks#two-clusters-share-one-url

      - alert: LockkeeperBackupOverdue
        expr: time() - lockkeeper_backup_due_timestamp_seconds > 1800
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: The scheduled backup on {{ $labels.instance }} is overdue
          description: Backups are skipped while the disk is short of space or the member has no quorum. Run `lockkeeper doctor` on that host for the reason and the fix.
          runbook: docs/backup.md#scheduled-backups
          manual: lockkeeper docs backup#scheduled-backups

      - alert: LockkeeperControllerUnprotected
        expr: max by (job) (lockkeeper_k0s_controllers{state="unprotected"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} k0s controllers are unprotected"
          description: These controllers can cause a split brain, or joins through them fail. Run `lockkeeper doctor`, which names them and gives the fix.
          runbook: docs/k0s-runbooks.md#if-a-controller-is-unprotected
          manual: lockkeeper docs k0s-runbooks#if-a-controller-is-unprotected

      - alert: LockkeeperControllerUnverified
        expr: max by (job) (lockkeeper_k0s_controllers{state="unverified"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: The protection of {{ $value }} k0s controllers cannot be verified
          description: These controllers are down, have no reachable join API, or run a Lockkeeper server that cannot read k0s's status. Run `lockkeeper doctor` to identify them.
          runbook: docs/k0s.md#verify-the-protection
          manual: lockkeeper docs k0s#verify-the-protection

      - alert: LockkeeperAdmissionBypassed
        # Limited to k0s, because tools such as kubeadm add members themselves.
        expr: max by (job) (increase(lockkeeper_members_added_externally_total[1h])) > 0 and on (job) lockkeeper_k0s_controllers
        labels: { severity: warning }
        annotations:
          summary: A controller joined without admission in the last hour
          description: Search the server log for `member-added-externally` to identify it. Run `lockkeeper doctor` to find the controllers that run the built-in k0s join API.
          runbook: docs/k0s-runbooks.md#if-a-controller-is-unprotected
          manual: lockkeeper docs k0s-runbooks#if-a-controller-is-unprotected
