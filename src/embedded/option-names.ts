/** Rewords the messages that the plugin shares with `lockkeeper serve`, whose flags an application does not have. */
import { isEtcdSettingName, isSettingName } from '../config/settings.ts'
import { LockkeeperError } from '../lib/errors.ts'

const OPTION_BY_FLAG: ReadonlyMap<string, string> = new Map([
  ['etcd-endpoints', 'etcd.endpoints'],
  ['etcd-ca', 'etcd.ca'],
  ['etcd-cert', 'etcd.cert'],
  ['etcd-key', 'etcd.key'],
  ['etcd-peer-cert', 'etcd.peerCert'],
  ['etcd-peer-key', 'etcd.peerKey'],
  ['etcd-username', 'etcd.username'],
  ['etcd-password-file', 'etcd.password'],
  ['pki-dir', 'pkiDir'],
  ['data-dir', 'dataDir'],
  ['cert-dir', 'certDir']
])
/** A flag, with or without backticks. Any other text in backticks matches without a name, so commands stay whole. */
const FLAG_OR_CODE = /`--([a-z-]+)`|`[^`]*`|(?<![\w/-])--([a-z][a-z-]*)/g
/** The fields of a response that are prose. The others are data, such as a member's name. */
const PROSE_FIELD = /"(?:detail|message|remediation|certificateError)":"(?:[^"\\]|\\.)*"/g

/** Replaces a server's flags with the plugin's options, or with the cluster settings that those flags override. */
export function nameOptions (message: string): string {
  return message.replace(FLAG_OR_CODE, (match, quoted: string | undefined, bare: string | undefined) => {
    const flag = quoted ?? bare ?? ''
    const option = OPTION_BY_FLAG.get(flag)
    if (option !== undefined) return `\`${option}\``
    return isSettingName(flag) && !isEtcdSettingName(flag) ? `\`${flag}\`` : match
  })
}

/** Like {@link nameOptions}, for the prose in a JSON response. */
export function nameOptionsInJson (json: string): string {
  return json.replace(PROSE_FIELD, nameOptions)
}

/** Like {@link nameOptions}, for a field of a log record. */
export function nameOptionsInLog (value: unknown): unknown {
  return typeof value === 'string' ? nameOptions(value) : value
}

/** Like {@link nameOptions}, for an error. The result has the same `code` and `cause`. */
export function nameOptionsInError (error: unknown): unknown {
  if (!(error instanceof LockkeeperError)) return error
  const { code, cause, parts: { summary, evidence, hint, runbook } } = error
  const parts = { evidence: evidence?.map(nameOptions), hint: hint && nameOptions(hint), runbook }
  return new LockkeeperError(nameOptions(summary), { ...parts, code, ...cause !== undefined && { cause } })
}
