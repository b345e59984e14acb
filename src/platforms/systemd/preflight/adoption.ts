/** Compares a member that another tool still runs with what it would be once adopted. */
import { normalizePeerUrl } from '../../../admission/rules/peer-url.ts'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import { COMPARED_FLAGS, completeAccessFlags, toComparable } from '../../../etcd/access-flags.ts'
import { readLocalSettings } from '../../../etcd/local/processes.ts'
import { memberIdFromHex } from '../../../lib/etcd.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import { buildMemberConfig, renderFlags } from '../../../member/etcd/config.ts'
import type { JoinContext } from '../../../member/join/context.ts'
import { findCertificates } from '../../../member/state/certificates.ts'
import type { ExistingData } from './data.ts'

/** Warns about the access flags that the member would lose. They can be read only while it is running. */
export async function warnAboutLostFlags (
  options: Pick<JoinContext, 'memberDir' | 'certDir' | 'extraFlags'>,
  { state, stored }: ExistingData,
  { onEvent }: PlanContext
): Promise<void> {
  if (state !== undefined || stored === undefined) return
  const { name, peerUrls, clientUrls } = stored
  const id = memberIdFromHex(stored.id)
  const [peerUrl] = peerUrls
  const [clientUrl] = clientUrls
  if (id === undefined || peerUrl === undefined || clientUrl === undefined) return
  const members = [{ id, name, clientUrls, normalizedPeerUrls: peerUrls.map(normalizePeerUrl) }]
  const running = (await readLocalSettings({ members })).get(id)?.accessFlags
  if (running === undefined) return

  const { certDir, extraFlags } = options
  const tls = certDir === undefined ? undefined : findCertificates(certDir)
  const config = buildMemberConfig(options, { phase: 'intended', node: name, peerUrl, clientUrl }, tls)
  const adopted = completeAccessFlags(renderFlags(config))
  const lost = COMPARED_FLAGS.filter(flag => {
    const current = toComparable(running, flag)
    return current !== undefined && current !== toComparable(adopted, flag) && !extraFlags.values.has(flag)
  })
  if (lost.length === 0) return
  const args = lost.map(flag => quoteShellArg(`--${flag}=${running[flag] ?? ''}`))
  const message = 'if Lockkeeper adopts the running etcd, that changes who can use it. To keep its access flags, ' +
    `append: -- ${args.join(' ')}`
  onEvent({ kind: 'warning', code: 'AccessFlagsDiffer', message })
}
