import t from 'tap'
import { decidePassword, wouldExposeData } from '../../../../src/platforms/kubernetes/passwords.ts'
import type { ExposureFacts } from '../../../../src/platforms/kubernetes/passwords.ts'

t.test('the password is applied once, and again if it changes or authentication is disabled', async t => {
  const cases = {
    'a cluster without authentication': [{ isAuthEnabled: false, applied: 'none' }, 'apply'],
    'a restarted pod, whose Secret may have changed': [{ isAuthEnabled: true, applied: 'none' }, 'reapply'],
    'a running pod': [{ isAuthEnabled: true, applied: 'current' }, 'keep'],
    'a changed Secret': [{ isAuthEnabled: true, applied: 'earlier' }, 'reapply'],
    'an operator has disabled authentication': [{ isAuthEnabled: false, applied: 'current' }, 'reapply'],
    'and has also changed the Secret': [{ isAuthEnabled: false, applied: 'earlier' }, 'reapply'],
    'unreadable data may hide that': [{ isAuthEnabled: undefined, applied: 'current' }, 'reapply'],
    'unreadable data in a new pod': [{ isAuthEnabled: undefined, applied: 'none' }, 'apply']
  } as const
  for (const [name, [facts, expected]] of Object.entries(cases)) t.equal(decidePassword(facts), expected, name)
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
