/** Checks a token that is made before its cluster, `init` on a replacement host, and `run --bootstrap-expect`. */
import { readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import type { TokenInfo } from '../../../src/api/tokens/store.ts'
import { readPreShared } from '../../../src/cluster/bootstrap/pre-shared.ts'
import { freeUrl } from '../../support/free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from '../../support/server.ts'
import type { StatusOutput } from '../../support/server.ts'
import { until } from '../../support/until.ts'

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

t.test('nodes that `run` with the same options form one cluster, and only join after the deadline', async t => {
  const directory = await temporaryDirectory(t)
  const urls = [await freeUrl('https'), await freeUrl('https'), await freeUrl('https')]
  const pkiDir = `--pki-dir=${join(directory, 'pki')}`
  // The URL is that of a load balancer that has no backend yet.
  const preShare = ['token', 'pre-shared', pkiDir, `--external-url=${await freeUrl('https')}`, '--ttl=0']
  const { stdout: token, stderr: notes } = await lockkeeper(...preShare)
  await writeFile(join(directory, 'token'), token)
  const { tokens: [shared], bootstrap } = (await readPreShared(join(directory, 'pki')))!
  const deadline = bootstrap!.expiresAt.replace(/\.\d+Z/, 'Z')
  t.match(notes, new RegExp(`ID: ${shared!.record.id}\\nDeadline.*: ${deadline}`))
  const listFlags = async (name: string, url: string): Promise<string[]> => [
    `--name=${name}`, `--data-dir=${join(directory, name)}`, `--listen=${new URL(url).host}`,
    `--peer-url=${await freeUrl('https')}`, pkiDir, `--peers=${urls.map(url => new URL(url).host).join()}`
  ]
  const groupFlags = [`--token-file=${join(directory, 'token')}`, '--bootstrap-expect=3', '--dead-member-timeout=10m']
  const commands = await Promise.all(urls.map(async (url, index) =>
    ['run', ...await listFlags(`n${index}`, url), ...groupFlags]))
  const nodes = commands.slice(0, 2).map(args => startCommand(t, args))
  for (const node of nodes) await node.waitForLog({ event: 'election-waiting', reason: 'too-few-hosts' }, /found 2/)
  const dataDir = `--data-dir=${join(directory, 'n0')}`
  const waitingStatus = await until('status shows the other host', async () => {
    const result = await lockkeeper('status', '--json', dataDir)
    return result.stdout.includes('"n1"') && result
  })
  t.equal(waitingStatus.code, 1)
  t.match(JSON.parse(waitingStatus.stdout), { election: { active: true, deadline, reason: 'too-few-hosts' } })
  const watch = startCommand(t, ['status', '--watch', dataDir])
  await watch.waitFor('the election', () => watch.stdout().includes('n1') || undefined)
  t.equal(await nodes[0]!.stop(), 0)
  nodes[0] = startCommand(t, commands[0]!)
  nodes.push(startCommand(t, commands[2]!))
  for (const node of nodes) await node.waitForLog({ event: 'ready' })
  t.equal(await watch.exited, 0, '`status --watch` ends with the election')
  for (const node of nodes) t.notMatch(node.output(), 'which is silent')
  t.notOk((await readdir(join(directory, 'n0'))).includes('election-status.json'))
  t.equal((JSON.parse((await lockkeeper('status', '--json', dataDir)).stdout) as StatusOutput).members.length, 3)
  t.match((await lockkeeper('settings', 'show', dataDir)).stdout, /dead-member-timeout\W+10m/)

  await lockkeeper(...preShare, '--bootstrap-for=1s')
  await Promise.all([sleep(1_000), ...nodes.map(async node => node.stop())])
  const late = await listFlags('late', await freeUrl('https'))
  t.match(await lockkeeper('init', ...late), { code: 2, stderr: /refusing to bootstrap: the deadline/ })
  const waiting = startCommand(t, ['run', ...late, ...groupFlags, '--bootstrap-expect=1'])
  await waiting.waitForLog({ event: 'election-waiting', reason: 'deadline-passed' })
  for (const args of commands) startCommand(t, args)
  await waiting.waitForLog({ event: 'ready' })
  t.equal((JSON.parse((await lockkeeper('status', '--json', dataDir)).stdout) as StatusOutput).members.length, 4)
})
