import t from 'tap'
import { decidePasswordPort } from '../../../../src/member/kubernetes/passwords.ts'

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
