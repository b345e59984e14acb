import { createExternalMemberDetector } from '../admission/rules/external-members.ts'
import type { ViewCache } from '../admission/view.ts'
import { hexId } from '../lib/etcd.ts'
import type { StartupContext } from './context.ts'

/** Logs and counts the members that are added from now on without passing through any server replica. */
export function watchExternalMembers ({ logger, metrics }: StartupContext, views: ViewCache): void {
  const detect = createExternalMemberDetector()
  function check (): void {
    const view = views.latest()
    for (const { id, name, peerUrls: [peerUrl] } of view === undefined ? [] : detect(view)) {
      metrics.recordExternalMember()
      const fields = { event: 'member-added-externally', member: hexId(id), node: name || undefined, peerUrl }
      logger.warn(fields, 'member was added without admission; if this is unexpected, run `lockkeeper doctor`')
    }
  }
  check()
  views.onRefresh(check)
}
