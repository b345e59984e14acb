import t from 'tap'
import { parseControllerFlags } from '../../../../src/server/k0s/command.ts'
import type { ControllerFlags } from '../../../../src/server/k0s/command.ts'

const TABLE: Readonly<Record<string, Partial<ControllerFlags>>> = {
  '-c /a': { configFile: '/a' },
  '-c/a': { configFile: '/a' },
  '-c=/a': { configFile: '/a' },
  '-dc /a': { configFile: '/a' },
  '--config=/a -c /b': { configFile: '/b' },
  '--data-dir /a --data-dir=': { dataDir: undefined },
  '--enable-worker --data-dir /a': { dataDir: '/a' },
  '--kubelet-extra-args --config=/kubelet.yaml': { configFile: undefined },
  '-- --data-dir=/a': { dataDir: undefined },
  '--single': { isSingleNode: true },
  '--single=T': { isSingleNode: true },
  '--single --single=0': { isSingleNode: false },
  '--disable-components helm --disable-components=a,b': { disabledComponents: ['helm', 'a', 'b'] }
}

t.test('parses flags as k0s does', async t => {
  for (const [args, expected] of Object.entries(TABLE)) {
    t.hasStrict(parseControllerFlags(['k0s', 'controller', ...args.split(' ')]), expected, args)
  }
})
