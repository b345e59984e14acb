import t from 'tap'
import { decideKeyGrant } from '../../../../src/api/tokens/key-grant.ts'
import type { KeyAccess, KeyGrant } from '../../../../src/api/tokens/key-grant.ts'

const NOTHING = { etcdCaKey: false, clusterCa: false }

const CASES: Record<string, { access: KeyAccess, joiner: KeyGrant, k0s: KeyGrant }> = {
  'a token that grants the keys': {
    access: { token: { caKeys: true }, isExhausted: false },
    joiner: { etcdCaKey: true, clusterCa: true },
    k0s: { etcdCaKey: true, clusterCa: false }
  },
  'a token that does not grant them': {
    access: { token: { caKeys: false }, isExhausted: false }, joiner: NOTHING, k0s: NOTHING
  },
  'an exhausted token': { access: { token: { caKeys: true }, isExhausted: true }, joiner: NOTHING, k0s: NOTHING },
  'a revoked token': { access: { token: undefined, isExhausted: false }, joiner: NOTHING, k0s: NOTHING }
}

for (const [name, { access, joiner, k0s }] of Object.entries(CASES)) {
  t.test(`the keys for ${name}`, async t => {
    t.same(decideKeyGrant(access, { hasMemberSecret: true }), joiner, 'with a member secret')
    t.same(decideKeyGrant(access, { hasMemberSecret: false }), k0s, 'without one, as from k0s')
  })
}
