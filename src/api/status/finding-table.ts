/**
 * The catalog of findings, by their stable codes. `npm run docs` generates src/api/schemas/finding-codes.ts and the
 * table in docs/reference.md from it, in this order.
 */
import { REASONS } from '../../lib/reasons.ts'

/** An error is broken or about to break. A warning is intentional or suboptimal, but is not a failure. */
export type Severity = 'error' | 'warning'

export interface FindingRow {
  readonly severity: Severity
  /** When the finding has the other severity. Only then can a check choose one. */
  readonly exception?: string
  /** In Markdown, with links relative to docs/. */
  readonly meaning: string
  /** Absent if it depends on the cause or on the platform. */
  readonly remediation?: string
}

export const FINDINGS = {
  PackageOwnsDataDir: {
    severity: 'warning',
    meaning: 'A purge of Debian\'s `etcd-server` package ' +
      '[would delete the member\'s directory](install.md#etcd-from-a-package).'
  },
  PackageOwnsEtcd: {
    severity: 'warning',
    meaning: 'The member runs a package\'s etcd, so a package update would upgrade it.'
  },
  DiskSpaceLow: {
    severity: 'warning',
    exception: 'below 128 MiB',
    meaning: 'etcd\'s disk on this host has less than 512 MiB available.'
  },
  InodesLow: {
    severity: 'warning',
    exception: 'below 16',
    meaning: 'etcd\'s disk on this host has fewer than 1000 free inodes.',
    remediation: 'Delete unneeded files on that disk, but not etcd\'s own.'
  },
  FileDescriptorsLow: {
    severity: 'warning',
    exception: 'once it may have none left for clients',
    meaning: 'An etcd has used 80% of the file descriptors that clients can have.',
    remediation: 'On its host, find the client with the most connections in `ss -tn`, and restart it. If they are ' +
      'all needed, raise etcd\'s limit (`LimitNOFILE=` under systemd), and restart the member.'
  },
  AddressMissing: { severity: 'error', meaning: 'This host does not have the IP address of its member\'s peer URL.' },
  InboundBlocked: {
    severity: 'error',
    meaning: 'A peer cannot connect to this member, although this member reaches it.'
  },
  OutboundBlocked: {
    severity: 'error',
    meaning: 'This member cannot connect to a peer, although that peer reaches it.'
  },
  EtcdExited: {
    severity: 'error',
    meaning: 'The local etcd failed and is not running. The message quotes its last error; under systemd, run ' +
      '`doctor` as root to see it.'
  },
  MemberFenced: { severity: 'error', meaning: 'The local member was fenced by a restore.' },
  MemberRemoved: { severity: 'error', meaning: 'The local member is no longer in its cluster.' },
  UnsafeEtcdFlag: {
    severity: 'error',
    exception: 'for `--max-learners`',
    meaning: 'A local etcd runs without a membership safety check.'
  },
  ProxyConfigured: {
    severity: 'error',
    exception: 'if NO_PROXY exempts some hosts',
    meaning: 'A local etcd runs with an HTTP proxy.'
  },
  BackupFailed: {
    severity: 'warning',
    meaning: 'The scheduled backup failed or was skipped, or a manual one found damage.'
  },
  BackupOverdue: { severity: 'warning', meaning: 'The scheduled backup is late.' },
  CheckIncomplete: {
    severity: 'warning',
    exception: 'if no check of the cluster could run',
    meaning: 'A check could not run, or the database is too large to ' +
      '[compare by default](runbooks.md#the-members-data-has-diverged).'
  },
  EtcdUnavailable: { severity: 'error', meaning: 'The cluster state cannot be read.' },
  NoQuorum: {
    severity: 'error',
    meaning: 'Enough voters for a quorum respond, but they have no leader.',
    remediation: 'Check that they can reach each other\'s peer URLs, and that their hosts are not overloaded. They ' +
      'then elect a leader by themselves, and need no restore.'
  },
  AlarmActive: { severity: 'error', meaning: 'etcd has a NOSPACE or CORRUPT alarm.' },
  QuotaAlmostFull: {
    severity: 'error',
    meaning: 'A database uses [80% of its quota](runbooks.md#the-database-is-full-nospace).'
  },
  SplitBrain: {
    severity: 'error',
    meaning: 'Another cluster runs under this cluster\'s CA, or a fence between the two was refused.'
  },
  MemberDown: { severity: 'error', meaning: 'A member is [down](runbooks.md#down-slow-or-unreachable).' },
  ForeignMember: { severity: 'error', meaning: 'A voter\'s address belongs to another cluster.' },
  PeerUrlUnreachable: {
    severity: 'error',
    meaning: 'A voter responds to clients, but its peer URL does not lead to its peer port.'
  },
  PeerUrlWithoutTls: {
    severity: 'error',
    meaning: 'A member has an `http` peer URL, although others use TLS. ' +
      '[Move it to TLS](existing-etcd.md#move-members-from-http-to-tls).'
  },
  PeerHostUnresolvable: {
    severity: 'warning',
    meaning: 'This host cannot resolve the name in a voter\'s peer URL. A joiner with the same resolver cannot join.',
    remediation: 'Add the name to DNS, or to /etc/hosts on this host and on each joiner.'
  },
  PeersDisconnected: { severity: 'error', meaning: 'Two running members are not connected.' },
  RoleMismatch: {
    severity: 'error',
    meaning: 'A listed voter is still a learner.',
    remediation: 'Run `lockkeeper member remove` with its ID, then rejoin the node.'
  },
  DuplicateMemberName: {
    severity: 'warning',
    meaning: 'Members share a name.',
    remediation: 'Restart all but one with a different `--name`. If Lockkeeper or k0s runs the member, run ' +
      '`lockkeeper member remove ID` and rejoin under a different name.'
  },
  ClockSkew: {
    severity: 'error',
    meaning: 'A member\'s clock differs from this host\'s by more than 2 s.',
    remediation: 'Synchronize both hosts with NTP. Certificate and token validity depend on the clock.'
  },
  CertificateExpiring: { severity: 'error', meaning: 'A certificate has expired, or its renewal is overdue.' },
  SingleVoter: {
    severity: 'warning',
    meaning: 'The cluster has only one voter.',
    remediation: 'Add two more members to tolerate one failure.'
  },
  EvenVoterCount: {
    severity: 'warning',
    meaning: 'The number of voters is even.',
    remediation: 'Add one more member.'
  },
  TooManyVoters: { severity: 'warning', meaning: 'The cluster has more than 7 voters.' },
  MixedEtcdVersions: {
    severity: 'warning',
    meaning: 'The members run different minor versions.',
    remediation: 'Finish the upgrade.'
  },
  DowngradeInProgress: {
    severity: 'warning',
    meaning: 'etcd starts no new member until the downgrade is finished or canceled.',
    remediation: 'Restart the remaining members with the older version, or run `etcdctl downgrade cancel`.'
  },
  EtcdVersionUnsupported: {
    severity: 'error',
    meaning: 'A member runs a version that is not known to have learners.',
    remediation: REASONS.EtcdVersionUnsupported.remediation
  },
  EtcdVersionDefect: {
    severity: 'warning',
    exception: 'if the bug can keep a member from voting or starting',
    meaning: 'A member runs a version with a known bug or limitation.'
  },
  MemberMissing: {
    severity: 'error',
    meaning: 'This host has a member directory without a member, for example after losing its data.'
  },
  ForeignData: {
    severity: 'error',
    meaning: 'This pod\'s volume has the member of another pod, or data of another etcd that was not imported, or ' +
      'has changed since. See [Kubernetes](../deploy/helm/docs/guide.md#use-existing-volumes).'
  },
  SettingsLost: {
    severity: 'error',
    exception: 'if this host has a copy',
    meaning: 'An etcd client [deleted or damaged the cluster settings](cluster.md#deleted-settings), and no node has ' +
      'written them back yet.'
  },
  SettingDrift: { severity: 'error', meaning: 'A member\'s flag differs from the cluster setting.' },
  SettingOverridden: {
    severity: 'warning',
    meaning: 'An option of the local server differs from the cluster setting.',
    remediation: 'Remove the option from the server, so that all servers behave alike.'
  },
  AdmissionPaused: {
    severity: 'warning',
    meaning: 'Admission is paused.',
    remediation: REASONS.Paused.remediation
  },
  MemberInMaintenance: {
    severity: 'warning',
    meaning: 'A member is in [maintenance](runbooks.md#patch-or-reboot-the-hosts).'
  },
  MaintenanceOverdue: {
    severity: 'warning',
    meaning: 'A member has been in [maintenance](runbooks.md#patch-or-reboot-the-hosts) for over an hour.'
  },
  MixedServerVersions: {
    severity: 'warning',
    meaning: 'The servers run different versions of Lockkeeper.',
    remediation: 'Upgrade the servers that run the older version.'
  },
  AdmissionBlocked: { severity: 'warning', meaning: 'The cluster is full, or is being defragmented.' },
  LearnerSlow: {
    severity: 'warning',
    meaning: 'A learner is still catching up.',
    remediation: 'Other joins wait until it is promoted, which takes longer with a large database.'
  },
  LearnerStuck: { severity: 'error', meaning: 'A learner cannot be promoted.' },
  JoinerUnreachable: {
    severity: 'warning',
    meaning: 'A joiner cannot be reached.',
    remediation: REASONS.JoinerUnreachable.remediation
  },
  JoinerEvicted: {
    severity: 'error',
    meaning: 'A joiner was evicted within the last hour.',
    remediation: 'Fix the cause, then rejoin the node.'
  },
  JoinApiUnreachable: {
    severity: 'error',
    exception: 'for another node\'s server, an external URL that does not respond, or an attached server\'s proxy',
    meaning: 'This host cannot use a server\'s URL, or the external URL.'
  },
  IssuerUnusable: { severity: 'error', meaning: 'The server cannot issue working certificates.' },
  CaMismatch: {
    severity: 'error',
    meaning: 'Replicas behind one address use different CAs.',
    remediation: 'Copy the `ca.crt` that one replica prints at startup, and the `ca.key` beside it, to the same ' +
      'place on the others, and restart them.'
  },
  ControllerUnprotected: {
    severity: 'error',
    meaning: 'A k0s controller is not [protected](k0s.md#verify-the-protection). `protection` gives each ' +
      'controller\'s [state and reason](../src/server/k0s/protection.ts).'
  },
  ControllerUnverified: {
    severity: 'error',
    exception: 'if k0s has yet to confirm its flags or its cluster',
    meaning: 'The protection of a k0s controller cannot be verified.'
  },
  SettingsFailed: {
    severity: 'error',
    meaning: 'The local etcd runs with the last configuration that worked, because it failed with new flags.',
    remediation: 'Correct them with `lockkeeper settings` or in this member\'s options, then restart it. Its log has ' +
      'the error.'
  },
  ConfigIgnored: {
    severity: 'warning',
    meaning: 'The local etcd runs with the last configuration that worked, because Lockkeeper failed before its start.'
  },
  AddressUnconfirmed: {
    severity: 'warning',
    meaning: 'The member is behind NAT, and no other member is connected to its peer URL.'
  },
  HostUnrecognized: {
    severity: 'error',
    meaning: 'The other members reject this host\'s address. It is ' +
      '[a copy of a member](runbooks.md#a-members-machine-was-cloned), or its peer URL does not resolve to it.'
  },
  QuorumUnknown: { severity: 'error', meaning: 'A read timed out, and nothing shows that the quorum is lost.' },
  MemberSlow: {
    severity: 'error',
    exception: 'if it responded before the command\'s timeout',
    meaning: 'A member is [slow](runbooks.md#down-slow-or-unreachable).'
  },
  MemberUnreachable: { severity: 'error', meaning: 'A member is [unreachable](runbooks.md#down-slow-or-unreachable).' },
  CpuStarved: {
    severity: 'warning',
    meaning: 'A lack of CPU [slows the cluster](runbooks.md#the-cluster-is-slow).',
    remediation: 'That host, or this one, is short of CPU or memory. Check for a CPU limit, swapping and other load.'
  },
  DiskSlow: {
    severity: 'warning',
    meaning: 'A member\'s disk [slows the cluster](runbooks.md#the-cluster-is-slow).',
    remediation: 'Move etcd\'s data to a dedicated SSD, raise the volume\'s IOPS limit, or stop what else writes to ' +
      'that disk.'
  },
  NetworkSlow: {
    severity: 'warning',
    meaning: 'The network between two members [slows the cluster](runbooks.md#the-cluster-is-slow).'
  },
  RequestsSlow: {
    severity: 'warning',
    meaning: 'Expensive requests [slow the cluster](runbooks.md#the-cluster-is-slow).',
    remediation: 'Give that host more CPU, or find the expensive requests: etcd logs each with "took too long".'
  },
  LeaderUnstable: {
    severity: 'warning',
    meaning: 'Frequent elections [slow the cluster](runbooks.md#the-cluster-is-slow).',
    remediation: 'Leaders miss their heartbeats because of a slow disk, a lack of CPU or packet loss. Fix that, or ' +
      'raise `election-timeout` on all members.'
  },
  K0sStartRefused: {
    severity: 'error',
    meaning: 'The [start guard](k0s-runbooks.md#if-the-guard-refuses) refused the last start of k0s on this host.'
  },
  ServedAfterRestore: {
    severity: 'error',
    meaning: 'The local member had quorum between a restore and its fence, so it may have ' +
      '[writes that the successor lacks](backup.md#read-the-data-of-a-fenced-member).'
  },
  NoticeIgnored: {
    severity: 'warning',
    meaning: 'A restore was meant to replace this cluster, but its successor was not seen serving.'
  },
  TimeInFuture: {
    severity: 'warning',
    meaning: 'A service record or a fence notice is dated more than a minute ahead, and is ignored.',
    remediation: 'Synchronize the clocks. A member then replaces its service record as soon as it serves. To replace ' +
      'a notice, run `lockkeeper fence` in the cluster that you keep, with the ID of the other.'
  },
  MemberStalled: {
    severity: 'error',
    meaning: 'A member is [stalled](runbooks.md#down-slow-or-unreachable).',
    remediation: 'Do not stop another member. Check its disk, its connection to the leader, and its log. See ' +
      '"Down, slow or unreachable" in docs/runbooks.md.'
  },
  DataDiverged: {
    severity: 'error',
    meaning: 'The voters have [different data](runbooks.md#the-members-data-has-diverged) after the same writes.'
  },
  CaExpiring: {
    severity: 'error',
    exception: 'until its renewal is overdue',
    meaning: 'A [CA is about to expire](runbooks.md#a-ca-is-about-to-expire).'
  },
  CaNotLoaded: {
    severity: 'error',
    exception: 'until 30 days before the old CA expires',
    meaning: 'A member has not restarted since a CA was renewed.'
  },
  InstallIncomplete: {
    severity: 'error',
    exception: 'if only the server is missing',
    meaning: 'An install on this host was [interrupted](install.md#power-failures).'
  },
  RestoreIncomplete: {
    severity: 'error',
    exception: 'if the member can start',
    meaning: 'A restore on this host was [interrupted](install.md#power-failures).'
  },
  ClientUrlUnreachable: {
    severity: 'warning',
    meaning: 'This host cannot use another voter\'s client URL.',
    remediation: 'Check that its `--listen-client-urls` cover that URL. If they do, check the routes and firewalls. ' +
      'A client that cannot reach the member cannot fail over to it.'
  },
  VotersShareNode: {
    severity: 'warning',
    meaning: 'The failure of one [Kubernetes node](../deploy/helm/docs/guide.md#nodes) would cost the quorum.'
  },
  ExternalLearner: {
    severity: 'warning',
    meaning: 'A [learner that Lockkeeper did not admit](existing-etcd.md#learners-that-you-add) blocks joins.',
    remediation: REASONS.ExternalLearner.remediation
  },
  EndpointsDisagree: {
    severity: 'error',
    meaning: 'The etcd endpoints [belong to different clusters](existing-etcd.md#endpoints).',
    remediation: REASONS.EndpointsDisagree.remediation
  },
  NoServer: {
    severity: 'warning',
    meaning: 'No server is connected to the cluster. `doctor` reports it on a member that runs none itself.',
    remediation: 'Run `lockkeeper doctor` on a host that should run a server. If there is none, run ' +
      '`lockkeeper install server`.'
  },
  ClientTermsDiffer: {
    severity: 'warning',
    meaning: 'The voters of an attached cluster ' +
      '[serve clients on different terms](existing-etcd.md#terms-for-clients).',
    remediation: 'The most open one decides who can reach the data, and a client may be unable to fail over to the ' +
      'others. See "Terms for clients" in docs/existing-etcd.md.'
  },
  AccessFlagsDiffer: {
    severity: 'warning',
    meaning: 'The voters of an attached cluster differ in ' +
      '[an etcd flag that decides who can use them](existing-etcd.md#access-flags).'
  },
  AccessFlagsUnknown: {
    severity: 'warning',
    meaning: 'Joiners will be refused, because ' +
      '[the members\' flags are unknown](existing-etcd.md#if-the-flags-are-unknown).'
  },
  K0sStopped: { severity: 'error', meaning: 'The k0s service on this host is stopped.' },
  K0sExiting: {
    severity: 'error',
    meaning: 'k0s on this host has exited, and is not ready again.'
  },
  K0sJoining: {
    severity: 'error',
    meaning: 'k0s on this host is running with a join token, but is not an etcd voter yet.'
  },
  K0sNotReady: {
    severity: 'error',
    exception: 'if etcd responds',
    meaning: 'k0s on this host has been started, but it or its etcd does not respond.'
  },
  K0sTokenIgnored: {
    severity: 'warning',
    meaning: 'k0s on this host has etcd data, so it [ignores its join token](k0s-runbooks.md#k0s-ignores-its-token), ' +
      'which is for another CA.',
    remediation: 'If this controller is in the right cluster, empty the token file. Otherwise see ' +
      '"k0s ignores its token" in docs/k0s-runbooks.md.'
  },
  JoinerRefused: { severity: 'warning', meaning: 'A joiner was refused within the last 75 s.' },
  ClientCertificateExpiring: {
    severity: 'warning',
    meaning: 'A certificate from `cert issue` is [near or past its expiry](clients.md#watch-the-expiry).'
  },
  EtcdutlMissing: {
    severity: 'warning',
    meaning: 'This host has no `etcdutl` 3.5.10 or newer, which a restore and the check of a backup need.'
  },
  UnitFailed: {
    severity: 'warning',
    meaning: 'One of Lockkeeper\'s systemd units, such as `lockkeeper-backup.service`, has failed or keeps restarting.'
  },
  VolumeNotWritable: {
    severity: 'error',
    meaning: 'This pod\'s volume has no member, and the pod cannot write to it.'
  },
  UnsafePeerURL: {
    severity: 'error',
    meaning: 'A member has a peer URL that is [not plain](security.md#text-from-other-parties), so no host can join.',
    remediation: REASONS.UnsafePeerURL.remediation
  },
  ClustersShareUrl: {
    severity: 'error',
    meaning: 'A server of another cluster responds at an address of the external URL.',
    remediation: 'Choose the cluster that keeps the URL, and follow "Two clusters share one URL" in docs/runbooks.md.'
  },
  CaRotating: { severity: 'warning', meaning: '[The CAs are being rotated](runbooks.md#rotate-the-cas).' },
  ClientNotReissued: {
    severity: 'warning',
    meaning: 'A recorded client still depends on the old CA, during a rotation. `doctor` on a node also reports that ' +
      'afterward.'
  },
  SyncStopped: {
    severity: 'error',
    meaning: '`lockkeeper-sync.service` does not run, so the member\'s certificates will expire, and it takes no ' +
      'backups.'
  }
} as const satisfies Readonly<Record<string, FindingRow>>
