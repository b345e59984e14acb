/** The phases for a member that has its data. They need the etcd client, which the library loads only on demand. */
export { applyMoveAside } from './move-aside.ts'
export { adoptMember } from './phases/adopt.ts'
export { resumeMember } from './phases/resume.ts'
export { checkUpgrade } from './preflight/upgrade.ts'
