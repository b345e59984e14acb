/**
 * A fake `k0s` binary for test machines. `k0s controller` starts the first controller and writes a join token to
 * /var/lib/k0s/token. `k0s join` uses that token to join a second controller.
 */
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { joinAsK0s, startK0s } from './k0s.ts'

const DATA_DIR = process.env['K0S_DIR'] ?? '/var/lib/k0s'
const urls = { clientUrl: 'https://127.0.0.1:2379', peerUrl: `https://${process.env['K0S_HOST'] ?? '127.0.0.1'}:2380` }
// No teardown is needed: the kernel kills etcd when this process exits.
const t = { teardown: (): void => undefined }

const [command, ...args] = process.argv.slice(2)
if (command === 'controller') {
  // Like k0s, occupy the join API's port unless that component is disabled.
  if (!args.includes('--disable-components=control-api')) await once(createServer().listen(9443), 'listening')
  const k0s = await startK0s(t, DATA_DIR, { ...urls, dataDir: `${DATA_DIR}/etcd` })
  await writeFile(`${DATA_DIR}/token`, k0s.createToken('https://127.0.0.1:9443'))
} else {
  await joinAsK0s(t, { etcd: urls }, await readFile(`${DATA_DIR}/token`, 'utf8'), 'controller-2')
}
