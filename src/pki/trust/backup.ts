/** The entries in which a backup has its CAs. The current ones are in the layout of a member directory. */
import { parseBundle } from '../pem.ts'
import { selectClusterKeys } from './trust.ts'
import type { Trust } from './trust.ts'
import { withoutTransition } from './validation.ts'

const ENTRIES = {
  etcdCert: 'pki/ca.crt',
  etcdKey: 'pki/ca.key',
  cert: 'pki/cluster/ca.crt',
  key: 'pki/cluster/ca.key',
  saKey: 'pki/cluster/sa.key',
  saPub: 'pki/cluster/sa.pub',
  /** During a rotation, a restore needs the old etcd CA to reach and to fence the members that have not started. */
  formerCert: 'pki/former/ca.crt',
  formerKey: 'pki/former/ca.key',
  cross: 'pki/former/cross.crt',
  /** One fingerprint per line. */
  retired: 'pki/retired'
} as const

type Field = keyof typeof ENTRIES

export const CA_ENTRY_NAMES: readonly string[] = Object.values(ENTRIES)

/** Returns the name and the text of each entry. */
export function toBackupEntries (trust: Trust): Array<readonly [name: string, text: string]> {
  const { ca, retiredCas = [] } = trust
  const texts: Readonly<Record<string, string | undefined>> = {
    etcdCert: ca?.cert,
    etcdKey: ca?.key,
    ...selectClusterKeys(trust),
    formerCert: ca?.replaces?.cert,
    formerKey: ca?.replaces?.key,
    cross: ca?.replaces?.cross,
    retired: retiredCas.length === 0 ? undefined : `${retiredCas.join('\n')}\n`
  }
  return Object.entries(ENTRIES).flatMap(([field, name]) => {
    const text = texts[field]
    return text === undefined ? [] : [[name, text] as const]
  })
}

/** Returns the CAs in a backup's entries. A restore validates the ones that it uses. */
export function fromBackupEntries (texts: ReadonlyMap<string, string>): Trust {
  const read = (field: Field): string | undefined => texts.get(ENTRIES[field])
  const etcdCert = read('etcdCert')
  const cert = read('cert')
  const key = read('key')
  const saKey = read('saKey')
  const saPub = read('saPub')
  const hasClusterKeys = cert !== undefined && key !== undefined && saKey !== undefined && saPub !== undefined
  const former = { cert: read('formerCert') ?? '', key: read('formerKey'), cross: read('cross') ?? '' }
  const isRotating = [former.cert, former.cross].every(bundle => parseBundle(bundle).length > 0)
  const retiredCas = read('retired')?.match(/^[0-9a-f]{64}$/gm) ?? undefined
  const ca = { cert: etcdCert ?? '', key: read('etcdKey'), ...isRotating && { replaces: former } }
  return withoutTransition({
    ca: etcdCert === undefined ? undefined : ca,
    clusterCa: hasClusterKeys ? { cert, key, saKey, saPub } : undefined,
    ...retiredCas && { retiredCas }
  })
}
