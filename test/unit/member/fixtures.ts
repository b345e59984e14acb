/** Member directories for the fencing and restore tests. */
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { FenceNotice, ServiceRecord } from '../../../src/member/api/fence-schemas.ts'
import { signNotice, signServiceRecord } from '../../../src/member/fencing/notice.ts'
import type { Platform } from '../../../src/member/platform.ts'
import { readTrust } from '../../../src/member/state/certificates.ts'
import type { MemberDir } from '../../../src/member/state/directory.ts'
import type { AdmittedMember } from '../../../src/member/state/member-file.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { storeCas } from '../../../src/pki/trust/member-store.ts'
import { loadMemberPki } from '../../../src/pki/trust/server-pki.ts'
import type { ServerPki } from '../../../src/pki/trust/server-pki.ts'
import { processPlatform } from '../../../src/platforms/process/platform.ts'
import { writeMemberFile } from '../../support/member-file.ts'
import { replaced } from './notices.ts'

export const [ca, otherCa] = [await createCa('etcd-ca'), await createCa('etcd-ca')]
/** The time of `notice`, which is in the past on the virtual clock too. */
export const NOTICE_MS = 500_000
export const statement = {
  clusterId: 'a', supersededBy: 'b', peerUrl: 'https://m9:2380', issuedAt: new Date(NOTICE_MS).toISOString()
}
export const notice = signNotice(statement, ca.key)
export const member: AdmittedMember = {
  node: 'm1',
  peerUrl: 'https://m1:2380',
  clientUrl: 'https://m1:2379',
  phase: 'joined',
  memberId: '1',
  clusterId: 'a',
  standalone: true
}

export async function createMember (
  memberDir: MemberDir, fields: Partial<AdmittedMember> = {}, { cert, key } = ca
): Promise<MemberDir> {
  await writeMemberFile(memberDir, { ...member, ...fields })
  await storeCas(memberDir, { ca: { cert, key }, clusterCa: undefined })
  return memberDir
}

export async function writeData (dataDir: string, content: string): Promise<string> {
  const path = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await mkdir(dirname(path), { recursive: true })
  await writeFile(path, content)
  return path
}

/** Returns a signed "`supersededBy` replaced `clusterId` at `atMs`". */
export function signed (clusterId: string, supersededBy: string, atMs: number, { key } = ca): FenceNotice {
  return signNotice(replaced(clusterId, supersededBy, atMs), key)
}

/** Returns a signed "`clusterId` served at `atMs`". */
export function served (clusterId: string, atMs: number, { key } = ca, isServing = false): ServiceRecord {
  return signServiceRecord({ clusterId, servedAt: new Date(atMs).toISOString(), isServing }, key)
}

/** Returns the platform of a member that `lockkeeper join` runs. */
export function joinPlatform (memberDir: MemberDir): Platform {
  return processPlatform(memberDir, 'join')
}

/** Returns the CAs that a server loads for a member. */
export async function loadPki (memberDir: MemberDir): Promise<ServerPki> {
  return loadMemberPki(memberDir, async () => readTrust(memberDir))
}
