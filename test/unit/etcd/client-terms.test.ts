import t from 'tap'
import { deriveClientTerms, findDifferingTerms } from '../../../src/etcd/client-terms.ts'
import type { MemberObservation, ObservedTerms, UrlObservation } from '../../../src/etcd/client-terms.ts'

const OPEN: UrlObservation = { url: 'http://10.0.0.1:2379', outcome: 'served' }
const TLS: UrlObservation = { url: 'https://10.0.0.1:2379', outcome: 'served' }
const MUTUAL: UrlObservation = { ...TLS, outcome: 'certificate-required' }

const onLoopback = ({ url, outcome }: UrlObservation): UrlObservation =>
  ({ url: url.replace('10.0.0.1', '127.0.0.1'), outcome })
const silent = ({ url }: UrlObservation): UrlObservation => ({ url, outcome: 'unknown' })
const member = (...urls: UrlObservation[]): MemberObservation => ({ urls, servesV2: false })

const cases: Record<string, readonly [MemberObservation[], Partial<ObservedTerms>]> = {
  'plain HTTP': [[member(OPEN), member(OPEN)], { network: 'http', loopback: 'http' }],
  'TLS': [[member(TLS)], { network: 'https', loopback: 'https', requiresCertificate: false }],
  'mutual TLS': [[member(MUTUAL)], { network: 'https', loopback: 'https' }],
  'plain HTTP on loopback only':
    [[{ ...member(onLoopback(OPEN)), listenUrls: [onLoopback(OPEN).url] }], { network: 'none', loopback: 'http' }],
  'a member that advertises only loopback may still listen on the network':
    [[member(onLoopback(MUTUAL))], { network: 'none', loopback: 'https', unobserved: ['network'] }],
  'a plain loopback URL does not open the network':
    [[member(onLoopback(OPEN), MUTUAL), member(MUTUAL)], { network: 'https', loopback: 'http' }],
  'the v2 API': [[{ urls: [OPEN], servesV2: true }], { network: 'http', loopback: 'http', servesV2: true }],
  'a silent member does not contradict the others':
    [[member(OPEN), { urls: [silent(OPEN)], servesV2: undefined }], { network: 'http', loopback: 'http' }],
  'a plain URL that is only advertised opens nothing':
    [[member(onLoopback(OPEN), silent(OPEN))], { network: 'none', loopback: 'http', unobserved: ['network'] }],
  'a silent TLS port is taken to require a certificate':
    [[member(silent(TLS))], { network: 'https', loopback: 'https', unobserved: ['requiresCertificate'] }],
  'an unknown v2 API is taken to be off':
    [[{ urls: [OPEN], servesV2: undefined }], { network: 'http', loopback: 'http', unobserved: ['servesV2'] }],
  'members with different schemes':
    [[member(OPEN), member(MUTUAL)], { network: 'https', loopback: 'https', disputed: ['network'] }],
  'one member on loopback only':
    [[member(OPEN), member(onLoopback(OPEN))], { network: 'none', loopback: 'http', disputed: ['network'] }],
  'one member without a client certificate':
    [[member(TLS), member(MUTUAL)], { network: 'https', loopback: 'https', disputed: ['requiresCertificate'] }],
  'one member with the v2 API':
    [[{ urls: [OPEN], servesV2: true }, member(OPEN)], { network: 'http', loopback: 'http', disputed: ['servesV2'] }],
  'no member': [[], { network: 'none', loopback: 'https', unobserved: ['network', 'servesV2'] }]
}

t.test('derives a cluster\'s terms, and takes the more closed side if in doubt', async t => {
  const defaults = { requiresCertificate: true, servesV2: false, unobserved: [], disputed: [] }
  for (const [name, [members, expected]] of Object.entries(cases)) {
    t.strictSame(deriveClientTerms(members), { ...defaults, ...expected }, name)
  }
})

t.test('listen URLs replace the advertised ones', async t => {
  const urls = [{ url: 'https://10.0.0.1:2379', outcome: 'unknown' } as const]
  t.has(deriveClientTerms([{ urls, listenUrls: ['http://127.0.0.1:2379'], servesV2: false }]),
    { network: 'none', loopback: 'http' })
})

t.test('members with the same mix of listeners do not differ', async t => {
  const tlsOnly = { urls: [], listenUrls: ['https://127.0.0.1:2379'], servesV2: undefined }
  const mixed = { urls: [], listenUrls: ['https://127.0.0.1:2379', 'http://127.0.0.1:4001'], servesV2: false }
  t.same(findDifferingTerms([mixed, mixed]), [])
  t.same(findDifferingTerms([mixed, tlsOnly]), ['loopback'])
})
