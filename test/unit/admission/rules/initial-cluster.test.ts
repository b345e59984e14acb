import t from 'tap'
import { initialCluster } from '../../../../src/admission/rules/initial-cluster.ts'
import { hexId } from '../../../../src/admission/rules/types.ts'
import { fakeMemberId, unstarted, voter } from '../../../support/views.ts'

t.test('one entry a member, the joiner\'s own exactly as it sent it', async t => {
  t.same(initialCluster([voter('m1'), unstarted('n')], fakeMemberId('n'), 'N-ode', 'https://N.Example:2380'),
    ['m1=https://m1.example:2380', 'N-ode=https://N.Example:2380'])
})

t.test('an unnamed member gets its hexadecimal ID: two empty names would collapse in etcd (H5)', async t => {
  t.same(initialCluster([unstarted('a'), unstarted('b'), unstarted('n')], fakeMemberId('n'), 'n', 'https://n:2380'),
    [`${hexId(fakeMemberId('a'))}=https://a.example:2380`, `${hexId(fakeMemberId('b'))}=https://b.example:2380`, 'n=https://n:2380'])
})

t.test('names that are equal are made unique (H5)', async t => {
  const same = [voter('m1', { name: 'twin' }), voter('m2', { name: 'twin' }), unstarted('n')]
  const names = initialCluster(same, fakeMemberId('n'), 'twin', 'https://n:2380').map(entry => entry.split('=')[0])
  t.same(names, [hexId(fakeMemberId('m1')), hexId(fakeMemberId('m2')), 'twin'])
})

t.test('what another member calls itself neither splits the value, nor is a command, nor takes a place', async t => {
  const imitator = hexId(fakeMemberId('m1'))
  const names = ['a,b=c', '$(reboot)', 'a b', 'caf\u00e9', imitator, 'm-1.example_2']
  const members = [voter('m1', { name: '' }), ...names.map(name => voter(name, { peerUrls: ['https://m:1'] }))]
  t.same(initialCluster([...members, unstarted('n')], fakeMemberId('n'), 'n', 'https://n:1').map(each => each.split('=')[0]), [
    imitator, ...names.slice(0, -1).map(name => hexId(fakeMemberId(name))), 'm-1.example_2', 'n'
  ])
})
