/** The phases that need the etcd client, which a program loads only once it has asked for its membership. */
export { applyMoveAside } from './move-aside.ts'
export { adoptMember } from './phases/adopt.ts'
export { recoverFromExit } from './phases/recover.ts'
export { resumeMember } from './phases/resume.ts'
export { superviseEtcd } from './phases/supervise.ts'
export { checkUpgrade } from './preflight/upgrade.ts'
