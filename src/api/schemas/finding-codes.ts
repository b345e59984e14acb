/**
 * Generated from src/api/status/finding-table.ts by `npm run docs`. The schemas use this copy, because
 * `lockkeeper join` loads them, and needs none of the table's text.
 */
export const FINDING_CODES = [
  'PackageOwnsDataDir', 'PackageOwnsEtcd', 'DiskSpaceLow', 'InodesLow', 'FileDescriptorsLow', 'AddressMissing',
  'InboundBlocked', 'OutboundBlocked', 'EtcdExited', 'MemberFenced', 'MemberRemoved', 'UnsafeEtcdFlag',
  'ProxyConfigured', 'BackupFailed', 'BackupOverdue', 'CheckIncomplete', 'EtcdUnavailable', 'NoQuorum', 'AlarmActive',
  'QuotaAlmostFull', 'SplitBrain', 'MemberDown', 'ForeignMember', 'PeerUrlUnreachable', 'PeerUrlWithoutTls',
  'PeerHostUnresolvable', 'PeersDisconnected', 'RoleMismatch', 'DuplicateMemberName', 'ClockSkew',
  'CertificateExpiring', 'SingleVoter', 'EvenVoterCount', 'TooManyVoters', 'MixedEtcdVersions', 'DowngradeInProgress',
  'EtcdVersionUnsupported', 'EtcdVersionDefect', 'MemberMissing', 'ForeignData', 'SettingsLost', 'SettingDrift',
  'SettingOverridden', 'AdmissionPaused', 'MemberInMaintenance', 'MaintenanceOverdue', 'MixedServerVersions',
  'AdmissionBlocked', 'LearnerSlow', 'LearnerStuck', 'JoinerUnreachable', 'JoinerEvicted', 'JoinApiUnreachable',
  'IssuerUnusable', 'CaMismatch', 'ControllerUnprotected', 'ControllerUnverified', 'SettingsFailed', 'ConfigIgnored',
  'AddressUnconfirmed', 'HostUnrecognized', 'QuorumUnknown', 'MemberSlow', 'MemberUnreachable', 'CpuStarved',
  'DiskSlow', 'NetworkSlow', 'RequestsSlow', 'LeaderUnstable', 'K0sStartRefused', 'ServedAfterRestore', 'NoticeIgnored',
  'TimeInFuture', 'MemberStalled', 'DataDiverged', 'CaExpiring', 'CaNotLoaded', 'InstallIncomplete',
  'RestoreIncomplete', 'ClientUrlUnreachable', 'VotersShareNode', 'ExternalLearner', 'EndpointsDisagree', 'NoServer',
  'ClientTermsDiffer', 'AccessFlagsDiffer', 'AccessFlagsUnknown', 'K0sStopped', 'K0sExiting', 'K0sJoining',
  'K0sNotReady', 'K0sTokenIgnored', 'JoinerRefused', 'ClientCertificateExpiring', 'EtcdutlMissing', 'UnitFailed',
  'VolumeNotWritable', 'UnsafePeerURL', 'ClustersShareUrl', 'CaRotating', 'ClientNotReissued', 'SyncStopped'
] as const

export type FindingCode = typeof FINDING_CODES[number]
