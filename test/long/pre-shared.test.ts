/** Checks a token that is made before its cluster, and the `init` that is repeated on a replacement host. */
import { readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { TokenInfo } from '../../src/tokens/store.ts'
import { freeUrl } from '../support/free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

t.test('a cluster accepts a pre-shared token, and its first host cannot be created twice', async t => {
  const directory = await temporaryDirectory(t)
  const first = await temporaryDirectory(t)
  const second = await temporaryDirectory(t)
  const replacement = await temporaryDirectory(t)
  const url = await freeUrl('https')
  const pkiDir = `--pki-dir=${join(directory, 'pki')}`
  const preShare = async (...limits: string[]): Promise<string> =>
    (await lockkeeper('token', 'pre-shared', pkiDir, `--external-url=${url}`, ...limits)).stdout.trim()
  const check = async (token: string): ReturnType<typeof lockkeeper> =>
    lockkeeper('join', '--check', '--json', '--name=d', `--data-dir=${await temporaryDirectory(t)}`, token)
  const listFlags = async (name: string, dataDir: string, serverUrl: string): Promise<string[]> => [
    `--name=${name}`, `--data-dir=${dataDir}`, `--listen=${new URL(serverUrl).host}`,
    `--peer-url=${await freeUrl('https')}`
  ]
  const listTokens = async (): Promise<TokenInfo[]> =>
    JSON.parse((await lockkeeper('token', 'list', '--json', `--data-dir=${first}`)).stdout) as TokenInfo[]
  const tokenFile = join(directory, 'token')
  const singleUse = await preShare('--uses=1')
  await writeFile(tokenFile, singleUse)
  const shortLived = await preShare('--ttl=40s')
  const joinerFlags = await listFlags('b', second, await freeUrl('https'))
  const joiner = startCommand(t, ['run', ...joinerFlags, `--token-file=${tokenFile}`])

  const flags = await listFlags('a', first, url)
  t.match(await lockkeeper('init', pkiDir, ...flags), { code: 0 })
  startCommand(t, ['run', ...flags])
  await joiner.waitForLog({ event: 'ready' })
  const token = (await listTokens()).find(({ uses }) => uses === 1)
  t.match(token, { role: 'controller', used: 1, expiresAt: String })
  t.match(await check(singleUse), { code: 3, stdout: 'TokenExhausted' })
  await until('the other token has expired', async () => (await check(shortLived)).stdout.includes('Unauthorized'))

  const refusal = await lockkeeper('init', pkiDir, ...await listFlags('c', replacement, await freeUrl('https')))
  t.match(refusal, { code: 3, stderr: /a cluster with this CA is running.*token create/ })
  t.same(await readdir(replacement), [])

  await lockkeeper('token', 'revoke', token?.id ?? '', `--data-dir=${first}`)
  t.match(await check(singleUse), { code: 3, stdout: 'Unauthorized' })
  await preShare()
  t.match(await lockkeeper('init', pkiDir, ...flags), { code: 0, stderr: /pre-shared after its creation: \w+\. / })
  const lasting = (await listTokens()).filter(({ expiresAt = '' }) => Date.parse(expiresAt) > Date.now())
  t.same(lasting, [], 'a repeated init neither restores nor adds a token')
})
