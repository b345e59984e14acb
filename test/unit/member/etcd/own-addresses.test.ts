import t from 'tap'
import { describeOtherAddresses } from '../../../../src/member/etcd/own-addresses.ts'

t.test('a default peer URL names the other addresses of its family', async t => {
  const describe = (...all: string[]): string | undefined =>
    describeOtherAddresses('https://10.0.2.15:2380', { move: 'move it' }, all)
  t.match(describe('10.0.2.15', '192.168.56.10', 'fd00::1'), /also has 192\.168\.56\.10\. .* 10\.0\.2\.15, move it/)
  t.equal(describe('10.0.2.15', 'fd00::1'), undefined)
})
