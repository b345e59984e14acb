import { createExternalMemberDetector } from '../admission/rules/external-members.ts'
import { followViews } from '../admission/view.ts'
import type { ViewCache } from '../admission/view.ts'
import { hexId } from '../lib/etcd.ts'
import type { ServiceContext } from './context.ts'

/** Logs and counts the members that are added from now on without passing through any server replica. */
export function watchExternalMembers ({ logger, metrics }: ServiceContext, views: ViewCache): void {
  const detect = createExternalMemberDetector()
  followViews(views, view => {
    for (const { id, name, peerUrls: [peerUrl] } of detect(view)) {
      metrics.recordExternalMember()
      const fields = { event: 'member-added-externally', member: hexId(id), node: name || undefined, peerUrl }
      logger.warn(fields, 'member was added without admission; if this is unexpected, run `lockkeeper doctor`')
    }
  })
}
