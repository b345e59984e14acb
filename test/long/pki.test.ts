/** Complete joins under other tools' PKIs. */
import t from 'tap'
import type { Teardown } from '../support/etcd.ts'
import { INVALID_SHAPES, newLeaf, startClusterWith, VALID_SHAPES, writeTree } from '../support/pki-shapes.ts'
import type { PkiShape } from '../support/pki-shapes.ts'
import { lockkeeper, startJoiner, startServer, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

async function attach (t: Teardown, shape: PkiShape) {
  const { member, tls, pkiDir } = await startClusterWith(t, shape)
  const credentials = Object.entries(tls).map(([name, file]) => `--etcd-${name}=${file}`)
  const flags = [`--etcd-endpoints=${member.clientUrl}`, ...credentials, `--pki-dir=${pkiDir}`]
  const server = await startServer(t, { flags })
  const run = async (...args: string[]) => lockkeeper(...args, `--data-dir=${server.dataDir}`)
  const token = async (...args: string[]): Promise<string> => (await run('token', 'create', ...args)).stdout.trim()
  async function join (name: string, ...args: string[]): Promise<void> {
    await startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, `--name=${name}`, '--json', ...args)
      .waitForOutput(/"voter"/)
  }
  async function awaitHealthy (count: number): Promise<void> {
    await until(`${count} members are healthy`, async () => {
      const { members } = JSON.parse((await run('status', '--json')).stdout) as { members: Array<{ health: string }> }
      return members.filter(({ health }) => health === 'healthy').length === count
    })
  }
  return { server, run, token, join, awaitHealthy }
}

for (const [name, shape] of Object.entries(VALID_SHAPES)) {
  t.test(`grows to three voters with ${name}`, async t => {
    const { token, join, awaitHealthy } = await attach(t, shape)
    await join('signed-by-server', await token())
    await join('signed-locally', await token('--with-ca-keys'))
    await t.resolves(awaitHealthy(3))
  })
}

for (const [name, [shape, diagnosis]] of Object.entries(INVALID_SHAPES)) {
  t.test(`reports ${name} before a member is added`, async t => {
    const { server, run, token } = await attach(t, shape)
    t.match(server.output().replaceAll('\\"', '"'), diagnosis, 'at startup')
    t.match(await run('doctor'), { code: 1, stdout: diagnosis }, 'in doctor')
    const joiner = await lockkeeper('join', `--data-dir=${await temporaryDirectory(t)}`, await token())
    t.match(joiner, { code: 1, stderr: diagnosis }, 'in preflight')
    t.notMatch(server.output(), '"step":"admitted"')
  })
}

t.test('--cert-dir accepts the layouts of cfssl and cert-manager', async t => {
  const shape = VALID_SHAPES['an intermediate without its root']!
  const { token, join, awaitHealthy } = await attach(t, shape)
  const { cert, key } = await newLeaf(shape.issuer)
  for (const [name, files] of Object.entries({
    'cfssl': { 'ca.pem': shape.issuer.cert, 'peer.pem': cert, 'peer-key.pem': key },
    'cert-manager': { 'ca.crt': shape.issuer.cert, 'tls.crt': cert, 'tls.key': key }
  })) await join(name, `--cert-dir=${await writeTree(t, files)}`, await token())
  await t.resolves(awaitHealthy(3))
})
