import type { Restarter } from '../../cluster/plan/restarter.ts'
import { HOST_LOCK_DIR } from '../../member/state/directory.ts'
import { guardRestart } from './quorum.ts'
import { restartService } from './steps/service.ts'
import { SERVICES } from './units.ts'

/** Restarts etcd.service, which hands over leadership as it stops. */
export const SYSTEMD_RESTARTER: Restarter = {
  needsSystemd: true,
  lockDir: HOST_LOCK_DIR,
  guard: guardRestart,
  restart: async context => restartService(SERVICES.member.name, context)
}
