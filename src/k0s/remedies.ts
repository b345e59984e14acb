/**
 * The remedies that change which cluster a k0s controller is in. docs/k0s-runbooks.md has the same commands.
 *
 * An operator may see a single remedy, and may see it on every controller in turn. So each one carries its own
 * conditions, and one that creates a cluster also says what happens to the other controllers.
 */
import { join } from 'node:path'
import { quoteShellArg } from '../lib/sanitize.ts'
import { K0S_SERVICE } from './unit.ts'

const TOKEN_FILE = '/etc/k0s/token'
const INSTALL = '`lockkeeper install server --k0s`'
const USE_TOKEN_FILE = `sed -i -E '/^ExecStart=/ { s, "?--token-file=[^ ]+,,; s,$, --token-file=${TOKEN_FILE}, }' ` +
  `/etc/systemd/system/${K0S_SERVICE}.service`

/** Erases the guard's record. An uninstall keeps the installed executable if that is the one that runs it. */
export const REINSTALL = `\`lockkeeper uninstall server\`, then ${INSTALL}`
export const STOP_OTHERS = `run \`systemctl disable --now ${K0S_SERVICE}\` on every other controller`

export interface RejoiningHost {
  /** k0s's data directory. */
  readonly k0sDir: string
  /** etcd's data directory. Default: `etcd` in `k0sDir` */
  readonly etcdDir?: string
  /** Default: `member/wal` in `etcdDir` */
  readonly walDir?: string
  readonly isRecordMissing?: boolean
}

/**
 * Returns the steps of "Rejoin a controller" in docs/k0s-runbooks.md, with a host's paths, to follow a condition.
 * The token comes before the renaming, so that a controller without the guard never lacks both data and a token.
 */
export function describeRejoin (host: RejoiningHost): string {
  const { k0sDir, etcdDir = join(k0sDir, 'etcd'), walDir, isRecordMissing = false } = host
  const memberDir = join(etcdDir, 'member')
  const paths = [memberDir, join(k0sDir, 'pki')].map(quoteShellArg).join(' ')
  const hasSeparateWal = walDir !== undefined && walDir !== join(memberDir, 'wal')
  const install = isRecordMissing ? REINSTALL : INSTALL
  return [
    'run `k0s token create --role controller --expiry 1h` on a controller that serves the cluster.',
    `On the one to rejoin, run \`systemctl stop ${K0S_SERVICE}\`, and remove any token argument or K0S_TOKEN from its`,
    `unit. Give it the new token with \`echo 'TOKEN' | install -D -m 600 /dev/stdin ${TOKEN_FILE}\` and`,
    `\`${USE_TOKEN_FILE}\`.`,
    `Rename its old files with \`for dir in ${paths}; do test ! -e "$dir" || mv "$dir" "$dir.aside-$(date +%s)";`,
    'done`.',
    ...hasSeparateWal ? [`Move the files out of ${walDir} too.`] : [],
    'If a load balancer or NAT hides its address, or its host name has changed, remove any old member that it still',
    'has, with `lockkeeper member remove ID` on a controller that serves the cluster.',
    `Then, on the one to rejoin, run \`systemctl enable ${K0S_SERVICE}\`, ${install} and`,
    `\`systemctl start ${K0S_SERVICE}\`.`,
    'See "Rejoin a controller" in docs/k0s-runbooks.md.'
  ].join(' ')
}

/** Returns a remedy whose `steps` leave a controller with a cluster of its own. */
export function describeNewCluster (condition: string, steps: string): string {
  return `${condition}, choose one controller only, and ${STOP_OTHERS}. On the chosen one, ${steps}. ` +
    'Then rejoin the others, because repeating this there would create a second cluster.'
}
