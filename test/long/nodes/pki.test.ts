/** Tests end-to-end joins to clusters whose PKI was created by other tools. */
import t from 'tap'
import type { Teardown } from '../../support/etcd.ts'
import { newLeaf } from '../../support/foreign-certificates.ts'
import { INVALID_SHAPES, startClusterWith, VALID_SHAPES, writeTree } from '../../support/pki-shapes.ts'
import type { PkiShape } from '../../support/pki-shapes.ts'
import {
  createJoinToken, lockkeeper, readStatus, runJoin, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'

/** Starts an etcd cluster with the given PKI, and a server attached to it. */
async function startAttachedServer (t: Teardown, shape: PkiShape): Promise<TestServer> {
  const { member, tls, pkiDir } = await startClusterWith(t, shape)
  const credentials = Object.entries(tls).map(([name, file]) => `--etcd-${name}=${file}`)
  const flags = [`--etcd-endpoints=${member.clientUrl}`, ...credentials, `--pki-dir=${pkiDir}`]
  return startServer(t, { flags })
}

async function addVoter (t: Teardown, name: string, ...args: readonly string[]): Promise<void> {
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, `--name=${name}`, ...args)
}

async function waitForHealthyMembers (server: TestServer, count: number): Promise<void> {
  await until(`${count} members are healthy`, async () =>
    (await readStatus(server)).members.filter(({ health }) => health === 'healthy').length === count)
}

for (const [name, shape] of Object.entries(VALID_SHAPES)) {
  t.test(`grows to three voters with ${name}`, async t => {
    const server = await startAttachedServer(t, shape)
    await addVoter(t, 'signed-by-server', await createJoinToken(server))
    await addVoter(t, 'signed-locally', await createJoinToken(server, '--with-ca-keys'))
    await t.resolves(waitForHealthyMembers(server, 3))
  })
}

for (const [name, [shape, diagnosis]] of Object.entries(INVALID_SHAPES)) {
  t.test(`reports ${name} before a member is added`, async t => {
    const server = await startAttachedServer(t, shape)
    t.match(server.output().replaceAll('\\"', '"'), diagnosis, 'at startup')
    t.match(await lockkeeper('doctor', `--data-dir=${server.dataDir}`), { code: 1, stdout: diagnosis }, 'in doctor')
    const result = await runJoin(`--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server))
    t.match(result, { code: 1, stderr: diagnosis }, 'in preflight')
    t.same(server.logs({ step: 'admitted' }), [])
  })
}

t.test('--cert-dir accepts the layouts of cfssl and cert-manager', async t => {
  const shape = VALID_SHAPES['an intermediate without its root']!
  const server = await startAttachedServer(t, shape)
  const { cert, key } = await newLeaf(shape.issuer)
  const layouts = {
    'cfssl': { 'ca.pem': shape.issuer.cert, 'peer.pem': cert, 'peer-key.pem': key },
    'cert-manager': { 'ca.crt': shape.issuer.cert, 'tls.crt': cert, 'tls.key': key }
  }
  for (const [name, files] of Object.entries(layouts)) {
    await addVoter(t, name, `--cert-dir=${await writeTree(t, files)}`, await createJoinToken(server))
  }
  await t.resolves(waitForHealthyMembers(server, 3))
})
