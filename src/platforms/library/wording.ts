/** Rewords the joiner's messages, which name the options of `lockkeeper join`, for a program. */

/** A command for the operator, whose options must stay as they are. */
const COMMAND = /(`(?:lockkeeper|etcdctl|etcdutl|restore) [^`]*`)/
/** etcd's own `--name` and `--data-dir` are "passed" to it. */
const FLAG = /(?<!pass |[\w-])--(name|peer-url|data-dir|cert-dir|timeout)(?![\w-])/g
const QUOTED_FLAG = /`(--(?:name|peer-url|data-dir|cert-dir|timeout)(?: [^`]*)?)`/g
const OPTION_BY_FLAG: Readonly<Record<string, string>> = {
  'peer-url': 'peerUrl', 'data-dir': 'dataDir', 'cert-dir': 'certDir', 'timeout': 'timeoutMs'
}
/** On the command line, etcd's flags follow `--`. */
const PHRASES: ReadonlyArray<readonly [RegExp, string]> = [
  [/\bappend:? -- /g, 'add to `etcdFlags`: '],
  [/\bAppend (its former quota): -- /g, 'Add $1 to `etcdFlags`: '],
  [/`-- (--[^`]+)`/g, '`$1` in `etcdFlags`'],
  [/ after --(?![\w-])/g, ' in `etcdFlags`'],
  [/ before any etcd flags/g, ''],
  [/it is a lockkeeper option\. Put it before the --/g, 'the client sets it. Use the options `name` and `dataDir`'],
  [/Create a token with the correct --external-url/g, 'Correct the URL in `server`, or in the token'],
  [/does not match the join token/g, 'does not match `server.ca`, or the CA in the join token'],
  [/Use a token that was created for this server/g, 'Pass the CA of that server, or a token that was created for it'],
  [/, or else from the host name/g, ''],
  [/^LOCKKEEPER_ETCD_BINARY: /g, '`etcdBinary` or LOCKKEEPER_ETCD_BINARY: ']
]

/** Returns a message that names the client's options instead of the command's flags. */
export function nameOptions (message: string): string {
  const parts = message.split(COMMAND)
  return parts.map(part => COMMAND.test(part) ? part : reword(part)).join('')
}

function reword (text: string): string {
  const rephrased = PHRASES.reduce((current, [phrase, replacement]) => current.replace(phrase, replacement), text)
  const unquoted = rephrased.replace(QUOTED_FLAG, '$1')
  return unquoted.replace(FLAG, (_flag, name: string) => `\`${OPTION_BY_FLAG[name] ?? name}\``)
}
