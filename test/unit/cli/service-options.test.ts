import t from 'tap'
import { mergeArgs } from '../../../src/cli/service-options.ts'

t.test('new options replace the current ones', async t => {
  t.same(mergeArgs(['--hold=5s'], []), ['--hold=5s'])
  t.same(mergeArgs(['--k0s', '--hold=5s'], ['--k0s', '--max-members=3']), ['--k0s', '--max-members=3'])
  t.same(mergeArgs(['--etcd-endpoints=http://a'], ['--k0s']), ['--k0s'])
})

t.test('a suggested repair command keeps the other options', async t => {
  t.same(mergeArgs(['--hold=5s', '--k0s=/old'], ['--k0s']), ['--hold=5s', '--k0s'])
  t.same(mergeArgs(['--', '--metrics=basic'], ['--move-aside=1']), ['--move-aside=1', '--', '--metrics=basic'])
  t.same(mergeArgs(['--move-aside=1', '--name=a'], ['--move-aside=2']), ['--move-aside=2', '--name=a'])
})
