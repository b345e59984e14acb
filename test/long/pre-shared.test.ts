/** Checks a token that is made before its cluster, and the `init` that is repeated on a replacement host. */
import { readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { TokenInfo } from '../../src/tokens/store.ts'
import { freeUrl } from '../support/free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from '../support/server.ts'

t.test('a cluster accepts a pre-shared token, and its first host cannot be created twice', async t => {
  const directory = await temporaryDirectory(t)
  const first = await temporaryDirectory(t)
  const second = await temporaryDirectory(t)
  const replacement = await temporaryDirectory(t)
  const url = await freeUrl('https')
  const pkiDir = `--pki-dir=${join(directory, 'pki')}`
  const preShare = async (): Promise<string> =>
    (await lockkeeper('token', 'pre-shared', pkiDir, `--external-url=${url}`, '--uses=2')).stdout
  const listFlags = async (name: string, dataDir: string, serverUrl: string): Promise<string[]> => [
    `--name=${name}`, `--data-dir=${dataDir}`, `--listen=${new URL(serverUrl).host}`,
    `--peer-url=${await freeUrl('https')}`
  ]
  const listTokens = async (): Promise<TokenInfo[]> =>
    JSON.parse((await lockkeeper('token', 'list', '--json', `--data-dir=${first}`)).stdout) as TokenInfo[]
  const tokenFile = join(directory, 'token')
  await writeFile(tokenFile, await preShare())
  const joinerFlags = await listFlags('b', second, await freeUrl('https'))
  const joiner = startCommand(t, ['run', ...joinerFlags, `--token-file=${tokenFile}`])

  const flags = await listFlags('a', first, url)
  t.match(await lockkeeper('init', pkiDir, ...flags), { code: 0 })
  startCommand(t, ['run', ...flags])
  await joiner.waitForLog({ event: 'ready' })
  const [token] = await listTokens()
  t.match(token, { role: 'controller', caKeys: true, uses: 2, used: 1, expiresAt: String })

  const refusal = await lockkeeper('init', pkiDir, ...await listFlags('c', replacement, await freeUrl('https')))
  t.match(refusal, { code: 3, stderr: /a cluster with this CA is running.*token create/ })
  t.same(await readdir(replacement), [])

  await lockkeeper('token', 'revoke', token?.id ?? '', `--data-dir=${first}`)
  await preShare()
  t.match(await lockkeeper('init', pkiDir, ...flags), { code: 0, stderr: /pre-shared after its creation: \w+\. / })
  t.same(await listTokens(), [], 'a repeated init neither restores nor adds a token')
})
