/** Plans `lockkeeper install server`, for the kind of etcd that the options name. */
import type { PlanContext } from '../../../cluster/plan/context.ts'
import type { Plan } from '../../../cluster/plan/plan.ts'
import { parseEtcdAccess } from '../../../config/etcd-access.ts'
import { UsageError } from '../../../lib/errors.ts'
import { asMemberOwner, isActive, readMemberFile } from '../../../member/state/member-file.ts'
import { planProgram } from '../steps/program.ts'
import { SERVICE_MEMBER_DIR, SERVICE_USER, SERVICES } from '../units.ts'
import { planAttached } from './attached.ts'
import { planK0s } from './k0s.ts'
import { planMemberServer } from './member.ts'
import { summarize } from './readiness.ts'
import { listInputs } from './service.ts'
import type { ServerRequest } from './service.ts'

/**
 * Plans the steps that set up the join API on this host.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planServerInstall (request: ServerRequest, context: PlanContext): Promise<Plan> {
  const access = parseEtcdAccess(request.flags)
  if (access !== undefined) {
    const { k0s: k0sDir } = request.flags
    return k0sDir === undefined ? planAttached(request, access, context) : planK0s(request, k0sDir, access, context)
  }
  const memberDir = SERVICE_MEMBER_DIR
  if (!isActive(await asMemberOwner(memberDir, async () => readMemberFile(memberDir)))) {
    throw new UsageError('cannot install the join API: this host has no member to serve', {
      code: 'MemberNotFound',
      hint: 'To bootstrap a cluster, run `lockkeeper install member --init`. To join one, run `lockkeeper install ' +
        'member --token-file -`. To attach to an existing etcd, specify --k0s or --etcd-endpoints'
    })
  }
  const program = await planProgram(SERVICE_USER, request.binDir)
  return {
    inputs: listInputs(request, program),
    steps: [...program.steps, ...await planMemberServer(request, program)],
    summarize: async () => summarize(SERVICES.server.dataDir, request.flags)
  }
}
