/** Calls the rules that parse certificates or check signatures. They are slow, so each result is kept. */
import { classifyCaChange } from '../../../src/cluster/restore/rotation.ts'
import type { CaChange } from '../../../src/cluster/restore/rotation.ts'
import { decideRestore, NO_ARBITER_FACTS } from '../../../src/cluster/restore/rules.ts'
import { isAuthenticNotice, signNotice } from '../../../src/member/fencing/notice.ts'
import { supersede } from '../../../src/member/fencing/orders.ts'
import { carryOverRecord, isAuthenticRecord, signRecord } from '../../../src/member/fencing/records.ts'
import type { FenceRecord } from '../../../src/member/fencing/records.ts'
import { createCa, crossSignCa, fingerprint } from '../../../src/pki/certificates.ts'
import { chooseRestoredTrust, NO_TRUST, selectClusterPki, updateRetired } from '../../../src/pki/trust/trust.ts'
import type { Authority, Trust } from '../../../src/pki/trust/trust.ts'
import { isRotating, TRUSTS } from './trust.ts'
import type { CaName, TrustName } from './trust.ts'

const CAS = { old: await createCa('old'), new: await createCa('new') }
const CROSS = await crossSignCa(CAS.new.cert, CAS.old)
const STATEMENT = { clusterId: 'a', supersededBy: 'b', peerUrl: 'https://issuer', issuedAt: new Date(0).toISOString() }
const NO_ADDRESSES = { peerUrls: [], servers: [] }

function memoize<Args extends unknown[], Result> (compute: (...args: Args) => Result): (...args: Args) => Result {
  const results = new Map<string, Result>()
  return (...args) => {
    const key = JSON.stringify(args)
    if (!results.has(key)) results.set(key, compute(...args))
    return results.get(key)!
  }
}

/** The etcd CA also serves as the cluster CA. */
function toTrust (name: TrustName): Trust & { readonly ca: Authority } {
  const { held: [current, former], retired } = TRUSTS[name]
  const ca = { ...CAS[current], replaces: former && { ...CAS[former], cross: CROSS } }
  return {
    ca,
    clusterCa: { ...ca, saKey: '', saPub: '' },
    phase: isRotating(name) ? name : undefined,
    retiredCas: retired.map(each => fingerprint(CAS[each].cert))
  }
}

export interface RestoredTrust {
  readonly trust: TrustName
  readonly caChange: CaChange
}

/** Models `chooseCas` in src/cluster/restore/new-member.ts. `ownName` is undefined on a host without a member. */
export const chooseCas = memoize((sourceName: TrustName, ownName: TrustName | undefined): RestoredTrust => {
  const source = toTrust(sourceName)
  const own = ownName === undefined ? NO_TRUST : toTrust(ownName)
  const { cert } = selectClusterPki(chooseRestoredTrust(source, own))!.etcdCa
  const caChange = classifyCaChange(cert, source, own)
  const hasRetired = updateRetired([...source.retiredCas ?? [], ...own.retiredCas ?? []], [cert]).length > 0
  if (cert === CAS.new.cert) return { trust: hasRetired ? 'complete' : 'joined', caChange }
  return { trust: hasRetired ? 'abandoned' : 'old', caChange }
})

/** Reports whether `decideRestore` refuses a restore to which nothing but the CAs could be an objection. */
export const hasCaMismatch = memoize((source: TrustName, own: TrustName): boolean => {
  const cas = toTrust(own)
  const decision = decideRestore({
    source: { format: 'archive', clusterId: 'a', cas: toTrust(source) },
    local: { clusterId: 'a', ca: cas.ca, cas, peerUrls: [] },
    clusters: [],
    unverifiedUrls: [],
    snapshotMembers: [],
    ownUrls: [],
    arbiter: NO_ARBITER_FACTS,
    isSpare: false,
    rejoinRemedy: ''
  }, { isForced: false, namedIds: [], assumedLost: 'all' })
  return decision.kind === 'refuse'
})

/** The keys under which a notice is stored. */
export interface Signing {
  /** The CA that has signed the notice. */
  readonly signer: CaName
  /** The CA that has signed the record that contains it. */
  readonly recordSigner: CaName
  readonly hasNewCa: boolean
}

/** Returns how a cluster whose CA is `own` signs a notice for the members that obey `signer`. */
export const chooseSigning = memoize((signer: CaName, own: CaName): Signing => {
  const target = { ...NO_ADDRESSES, clusterId: STATEMENT.clusterId, ca: CAS[signer] }
  const successor = { clusterId: STATEMENT.supersededBy, peerUrl: STATEMENT.peerUrl, caKey: CAS[own].key }
  return readSigning(supersede([target], successor, () => 0)[0]!)
})

export interface CarriedNotice extends Signing {
  /** True if the notice now names the host that has signed it again. */
  readonly namesOwnHost: boolean
}

/**
 * Applies `carryOverRecord` to a record with one notice.
 * @param isOwn true if the notice names the member's cluster as the successor
 */
export const carryOver = memoize((signing: Signing, isOwn: boolean, trust: TrustName): CarriedNotice => {
  const notice = signNotice({ ...STATEMENT, hasNewCa: signing.hasNewCa }, CAS[signing.signer].key)
  const record = signRecord(notice, NO_ADDRESSES, CAS[signing.recordSigner].key)
  const own = { clusterId: isOwn ? STATEMENT.supersededBy : 'c', peerUrl: 'https://own' }
  const carried = carryOverRecord(record, own, toTrust(trust).ca)
  return { ...readSigning(carried), namesOwnHost: carried.notice.peerUrl === own.peerUrl }
})

function readSigning (record: FenceRecord): Signing {
  return {
    signer: isAuthenticNotice(record.notice, CAS.old.cert) ? 'old' : 'new',
    recordSigner: isAuthenticRecord(record, CAS.old.cert) ? 'old' : 'new',
    hasNewCa: record.notice.hasNewCa === true
  }
}
