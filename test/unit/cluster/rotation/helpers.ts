/** The member directories of a cluster that rotates its CAs, with an etcd in memory. */
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { EtcdConnection } from '../../../../src/etcd/connect.ts'
import { hexId, memberId, ok } from '../../../../src/lib/etcd.ts'
import type { Member, Store } from '../../../../src/lib/etcd.ts'
import { renewCertificate } from '../../../../src/member/certificates/renewal.ts'
import { assessAddressesLocally } from '../../../../src/member/identity/addresses.ts'
import { generateVouchedSecret } from '../../../../src/member/rotation/secrets.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import type { ActiveMember } from '../../../../src/member/state/member-file.ts'
import { createCa, crossSignCa, generateLeafKey } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { storeCas } from '../../../../src/pki/trust/member-store.ts'
import { createClusterPki } from '../../../../src/pki/trust/pki-dir.ts'
import type { NewCa, Rotation } from '../../../../src/pki/trust/rotation-record.ts'
import { processPlatform } from '../../../../src/platforms/process/platform.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

export const BEARER = 'abcdef.0123456789abcdef'
export const CLUSTER_ID = 'c1'

async function createChange (name: string): Promise<{ old: CertifiedKey, next: NewCa & CertifiedKey }> {
  const [old, next] = [await createCa(name), await createCa(`${name}@1`)]
  return { old, next: { ...next, cross: await crossSignCa(next.cert, old) } }
}

export const ETCD_CA = await createChange('etcd-ca')
export const CLUSTER_CA = await createChange('kubernetes-ca')

const { saKey, saPub } = (await createClusterPki()).clusterCa

/** Returns the entry of member `m<number>` in etcd's list. */
export function listed (number: number): Member {
  const peerUrls = [`https://127.0.0.1:${number}2380`]
  return { id: memberId(String(number)), name: `m${number}`, peerUrls, clientUrls: [], isLearner: false }
}

export async function createRotation (number: number): Promise<Rotation> {
  const id = hexId(listed(number).id)
  return {
    memberId: id,
    phase: 'started',
    bearer: BEARER,
    servers: ['https://127.0.0.1:9443'],
    secret: generateVouchedSecret(BEARER, id),
    leafKeys: { peer: await generateLeafKey(), client: await generateLeafKey() },
    etcd: ETCD_CA,
    cluster: CLUSTER_CA
  }
}

export interface TestNode {
  readonly memberDir: MemberDir
  readonly member: ActiveMember
  /** It has not begun yet. */
  readonly rotation: Rotation
  readonly renew: () => Promise<unknown>
}

interface SavedEntry {
  readonly name: string
  readonly mode: number
  /** Undefined for a directory. */
  readonly content: Buffer | undefined
}

/** The files of each new member, by its number. Copying them is much faster than issuing the certificates again. */
const savedTrees = new Map<number, readonly SavedEntry[]>()

function readTree (directory: string): SavedEntry[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).sort().map(name => {
    const stats = statSync(join(directory, name))
    return { name, mode: stats.mode, content: stats.isDirectory() ? undefined : readFileSync(join(directory, name)) }
  })
}

function writeTree (directory: string, entries: readonly SavedEntry[]): void {
  for (const { name, mode, content } of entries) {
    if (content === undefined) mkdirSync(join(directory, name), { mode })
    else writeFileSync(join(directory, name), content, { mode })
  }
}

/** Creates a member with the old CAs, and certificates from those. */
export async function createNode (t: Teardown, number: number): Promise<TestNode> {
  const memberDir = new MemberDir(scratchDirectory(t))
  const rotation = await createRotation(number)
  const { name, peerUrls: [peerUrl = ''] } = listed(number)
  const member: ActiveMember = {
    phase: 'joined',
    memberId: rotation.memberId,
    clusterId: CLUSTER_ID,
    node: name,
    peerUrl,
    clientUrl: 'https://127.0.0.1:1',
    standalone: true,
    secret: 'old',
    server: { urls: [], ca: CLUSTER_CA.old.cert },
    etcd: { endpoint: 'https://127.0.0.1:1' }
  }
  const renew = async (): Promise<unknown> =>
    renewCertificate(processPlatform(memberDir, 'run'), member, 'startup', assessAddressesLocally)
  const saved = savedTrees.get(number)
  if (saved === undefined) {
    await writeMemberFile(memberDir, member)
    await storeCas(memberDir, { ca: ETCD_CA.old, clusterCa: { ...CLUSTER_CA.old, saKey, saPub } })
    await renew()
    savedTrees.set(number, readTree(memberDir.path))
  } else {
    writeTree(memberDir.path, saved)
  }
  return { memberDir, member, rotation, renew }
}

/** Returns a connection to a store, whose cluster has the members that are in `members` at the time of a call. */
export function connect (store: Store, members: readonly Member[]): EtcdConnection {
  return { store, membership: { readLocal: async () => ok({ clusterId: '1', members }) } } as unknown as EtcdConnection
}
