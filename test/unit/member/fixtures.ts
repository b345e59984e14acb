/** Member directories for the fencing and restore tests. */
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { signNotice } from '../../../src/member/fencing/notice.ts'
import { storeCas } from '../../../src/member/state/certificates.ts'
import { writeMemberFile } from '../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../src/member/state/member-file.ts'
import { createCa } from '../../../src/pki/certificates.ts'

export const [ca, otherCa] = [await createCa('etcd-ca'), await createCa('etcd-ca')]
export const statement = {
  clusterId: 'a', supersededBy: 'b', peerUrl: 'https://m9:2380', issuedAt: '2026-01-01T00:00:00.000Z', isForced: false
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
  dataDir: string, fields: Partial<AdmittedMember> = {}, { cert, key } = ca
): Promise<string> {
  await writeMemberFile(dataDir, { ...member, ...fields })
  await storeCas(dataDir, { ca: { cert, key }, clusterCa: undefined })
  return dataDir
}

export async function writeData (dataDir: string, content: string): Promise<string> {
  const path = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await mkdir(dirname(path), { recursive: true })
  await writeFile(path, content)
  return path
}
