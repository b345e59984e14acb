import t from 'tap'
import { decidePasswordPort, wouldExposeData } from '../../../../src/platforms/kubernetes/passwords.ts'
import type { ExposureFacts } from '../../../../src/platforms/kubernetes/passwords.ts'

t.test('the password port is open only while etcd rejects anonymous clients', async t => {
  const cases = {
    'a new cluster': [{ access: 'allowed', isOpen: false }, 'enable-auth'],
    'an operator has disabled authentication': [{ access: 'allowed', isOpen: true }, 'close'],
    'a restarted pod': [{ access: 'denied', isOpen: false }, 'open'],
    'a running pod, whose certificate may have been renewed': [{ access: 'denied', isOpen: true }, 'open'],
    'silence does not open it': [{ access: 'unknown', isOpen: false }, 'wait'],
    'silence does not close it': [{ access: 'unknown', isOpen: true }, 'wait']
  } as const
  for (const [name, [facts, expected]] of Object.entries(cases)) t.equal(decidePasswordPort(facts), expected, name)
})

t.test('a missing password keeps a member from starting only if anonymous clients would get in', async t => {
  const exposed: ExposureFacts = { servesPlainHttp: true, password: 'missing', isAuthEnabled: false }
  const safe: Record<string, Partial<ExposureFacts>> = {
    'clients need a certificate': { servesPlainHttp: false },
    'the operator wants no password': { password: 'unwanted' },
    'the pod will enable authentication': { password: 'present' },
    'authentication was enabled before the Secret was lost': { isAuthEnabled: true },
    'unreadable data is no evidence': { isAuthEnabled: undefined }
  }
  t.ok(wouldExposeData(exposed))
  for (const [name, facts] of Object.entries(safe)) t.notOk(wouldExposeData({ ...exposed, ...facts }), name)
})
