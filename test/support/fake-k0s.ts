/**
 * Stands for the program `k0s` on a test host: `controller` writes a join token to /var/lib/k0s/token, and `join` runs
 * another controller with it.
 */
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { joinAsK0s, startK0s } from './k0s.ts'

const DIR = process.env['K0S_DIR'] ?? '/var/lib/k0s'
const urls = { clientUrl: 'https://127.0.0.1:2379', peerUrl: `https://${process.env['K0S_HOST'] ?? '127.0.0.1'}:2380` }
// The kernel ends etcd with this process.
const t = { teardown: (): void => undefined }

const [command, ...args] = process.argv.slice(2)
if (command === 'controller') {
  if (!args.includes('--disable-components=control-api')) await once(createServer().listen(9443), 'listening')
  const k0s = await startK0s(t, DIR, { ...urls, dataDir: `${DIR}/etcd` })
  await writeFile(`${DIR}/token`, k0s.createToken('https://127.0.0.1:9443'))
} else {
  await joinAsK0s(t, { etcd: urls }, await readFile(`${DIR}/token`, 'utf8'), 'controller-2')
}
