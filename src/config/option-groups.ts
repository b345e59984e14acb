/** The groups in which `--help` lists the options. An option has the same group in every command. */

/** Comes first. It also has the options that belong to no group, or would be alone in theirs. */
export const COMMON_HEADING = 'Options:'

/** The names of the options under each heading. The help keeps this order. */
export const OPTION_GROUPS: Readonly<Record<string, readonly string[]>> = {
  [COMMON_HEADING]: [
    'init', 'bootstrap-expect', 'dev', 'k0s', 'token-file', 'from-local-data', 'keep-token', 'name', 'peer-url',
    'listen', 'data-dir', 'pki-dir'
  ],
  'Replacing a member:': ['rejoin', 'move-aside'],
  'Safety checks:': ['assume-lost', 'no-fence', 'force', 'replace-cluster'],
  'Prompts and progress:': ['dry-run', 'check', 'yes', 'timeout', 'verbose', 'json'],
  'Programs and services:': ['etcd-version', 'etcd-binary', 'etcd-env-file', 'bin-dir', 'no-systemd', 'defaults'],
  'The HTTPS API:': ['tls-cert', 'tls-key', 'san', 'trust-proxy', 'hold'],
  'Logging:': ['log-level', 'log-format'],
  'Options for an existing etcd cluster:': [
    'etcd-endpoints', 'etcd-ca', 'etcd-cert', 'etcd-key', 'etcd-username', 'etcd-password-file', 'etcd-peer-cert',
    'etcd-peer-key', 'kubeconfig'
  ]
}
