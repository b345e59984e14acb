/** Checks `lockkeeper run`, and the bootstrap of a pod against an in-memory Kubernetes API. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { findFreePort } from '../../src/lib/free-port.ts'
import { VOLUME_ID_FILE } from '../../src/member/kubernetes/volume.ts'
import { readDataIds } from '../../src/member/state/directory.ts'
import { reserveMemberDir } from '../../src/member/state/member-file.ts'
import { FakeKubernetes, step } from '../support/fake-kubernetes.ts'
import { freeUrl } from '../support/free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from '../support/server.ts'
import type { StatusOutput } from '../support/server.ts'

t.test('`run` bootstraps or joins, serves the API, and restarts without --init or a token', async t => {
  const [first, second] = [await temporaryDirectory(t), await temporaryDirectory(t)]
  const listFlags = async (name: string, dataDir: string): Promise<string[]> => [
    'run', `--name=${name}`, `--data-dir=${dataDir}`, `--listen=127.0.0.1:${await findFreePort()}`,
    `--peer-url=${await freeUrl('https')}`
  ]
  const [firstFlags, secondFlags] = [await listFlags('a', first), await listFlags('b', second)]
  t.match(await lockkeeper(...firstFlags), { code: 2, stderr: 'token is required' }, 'never bootstraps unasked')
  await startCommand(t, [...firstFlags, '--init']).waitForLog({ event: 'ready' })

  const tokenFile = join(second, 'token')
  await writeFile(tokenFile, (await lockkeeper('token', 'create', `--data-dir=${first}`)).stdout)
  const joiner = startCommand(t, [...secondFlags, `--token-file=${tokenFile}`])
  await joiner.waitForLog({ event: 'ready' })
  t.equal(await joiner.stop(), 0)

  await startCommand(t, [...secondFlags, '--log-level=debug']).waitForLog({ event: 'member-voter' })
  const status = JSON.parse((await lockkeeper('status', '--json', `--data-dir=${second}`)).stdout) as StatusOutput
  t.same(status.members.map(({ name, role }) => `${name} ${role}`).sort(), ['a voter', 'b voter'])
})

t.test('doctor tells a host that has lost its data how to rejoin', async t => {
  const dataDir = await temporaryDirectory(t)
  await reserveMemberDir(dataDir)
  const { code, stdout } = await lockkeeper('doctor', '--json', `--data-dir=${dataDir}`)
  t.equal(code, 1)
  t.match(JSON.parse(stdout), { findings: [{ code: 'MemberMissing', remediation: '--token-file -' }] })
})

t.test('one volume is bootstrapped, even if the response to every write is lost', async t => {
  const api = new FakeKubernetes()
  const founder = api.createPod('etcd-1', await temporaryDirectory(t))
  const other = api.createPod('etcd-0', await temporaryDirectory(t))
  api.mode = 'losing responses'
  t.same(await step(founder, founder), ['KubernetesUnavailable', 'WaitingForPods'])
  t.same(await step(other, other, founder), ['KubernetesUnavailable', 'WaitingForFounder', 'decide-again'])
  t.same(await step(other), ['WaitingForFounder'], 'the claim is open until the founder closes it')
  t.same(await step(founder, founder), ['KubernetesUnavailable', 'start'])
  t.has(api.claim, { state: 'closed', clusterId: (await readDataIds(founder.dataDir))!.clusterId })
  t.equal(await readDataIds(other.dataDir), undefined)

  api.mode = 'down'
  t.same(await step(founder, other), ['start', 'KubernetesUnavailable'], 'only a pod without data needs the API')
})

t.test('a founder that returns after its claim has passed on never serves its own cluster', async t => {
  const api = new FakeKubernetes()
  const founder = api.createPod('etcd-0', await temporaryDirectory(t))
  const other = api.createPod('etcd-1', await temporaryDirectory(t))
  await step(founder, other, founder)
  t.ok(await readDataIds(founder.dataDir), 'it has bootstrapped')
  api.mode = 'down'
  t.same(await step(founder), ['KubernetesUnavailable'], 'and does not start before it has closed the claim')

  api.mode = 'working'
  const successor = api.createPod('etcd-0', await temporaryDirectory(t))
  t.same(await step(successor, successor), ['decide-again', 'WaitingForPods'], 'a new founder needs new statements')
  t.same(await step(other, successor, successor), ['decide-again', 'decide-again', 'decide-again'])
  api.offeredId = (await readDataIds(successor.dataDir))?.clusterId
  t.same(await step(founder, founder), ['decide-again', 'join'])
  t.equal(await readDataIds(founder.dataDir), undefined)
  t.notOk(existsSync(join(founder.dataDir, VOLUME_ID_FILE)))
})
