/** Checks `lockkeeper init` and `run`, and the bootstrap of a pod against an in-memory Kubernetes API. */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { encodeJoinToken } from '../../src/api/tokens/join-token.ts'
import type { InitOutput } from '../../src/cli/commands/init.ts'
import { createPreShared } from '../../src/cluster/bootstrap/pre-shared.ts'
import { findFreePort } from '../../src/member/etcd/free-port.ts'
import { MemberDir, readDataIds } from '../../src/member/state/directory.ts'
import { serverMemberDir } from '../../src/member/state/discovery.ts'
import { reserveMemberDir } from '../../src/member/state/member-file.ts'
import { VOLUME_ID_FILE } from '../../src/platforms/kubernetes/volume.ts'
import { FakeKubernetes, step } from '../support/fake-kubernetes.ts'
import { freeUrl } from '../support/free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from '../support/server.ts'
import type { StatusOutput } from '../support/server.ts'
import { until } from '../support/until.ts'

t.test('only `init` creates a cluster; `run` starts or joins it, and restarts without a token', async t => {
  const [first, second] = [await temporaryDirectory(t), await temporaryDirectory(t)]
  const listFlags = async (name: string, dataDir: string, port: number): Promise<string[]> => [
    `--name=${name}`, `--data-dir=${dataDir}`, `--listen=127.0.0.1:${port}`, `--peer-url=${await freeUrl('https')}`
  ]
  const port = await findFreePort()
  const firstFlags = await listFlags('a', first, port)
  const secondFlags = ['run', ...await listFlags('b', second, await findFreePort())]
  // The second node's token is older than the cluster. It needs the CA keys to become ready.
  const pkiDir = await temporaryDirectory(t)
  const spec = { role: 'controller', ttlMs: 3_600_000, caKeys: true } as const
  const token = await createPreShared(pkiDir, `https://127.0.0.1:${port}`, spec)
  const initFlags = [...firstFlags, `--pki-dir=${pkiDir}`, '--max-members=5']
  const init = await lockkeeper('init', '--json', ...initFlags, '--', '--metrics=extensive')
  const { created, clusterId, runCommand } = JSON.parse(init.stdout) as InitOutput
  t.ok(created)
  t.match(runCommand, / run --data-dir \S+ --listen 127\.0\.0\.1:\d+ -- --metrics=extensive$/)
  // The banner is printed once. If a busy machine delays the first read, it reports that instead of the next command.
  const node = await until('the banner has the next command', async () => {
    const started = startCommand(t, runCommand.slice(runCommand.indexOf(' run ') + 1).split(' '))
    const outcome = /token create .*\| .* join|did not confirm its quorum in time.*\.\sIf this persists/
    const line = await started.waitFor('the banner', () => outcome.exec(started.stdout())?.[0])
    if (line.startsWith('token create')) return started
    await started.stop()
    return false
  })

  const rerun = await lockkeeper('init', '--json', ...firstFlags, '--max-members=3')
  t.match(rerun, { code: 0, stderr: 'settings set max-members=3' })
  t.has(JSON.parse(rerun.stdout), { created: false, clusterId })

  const replacementFlags = await listFlags('c', await temporaryDirectory(t), await findFreePort())
  const replacement = await lockkeeper('init', `--pki-dir=${pkiDir}`, ...replacementFlags)
  t.match(replacement, { code: 3, stderr: 'a cluster with this CA is running' }, 'another host with the same CAs')

  const tokenFile = join(second, 'token')
  await writeFile(tokenFile, encodeJoinToken(token))
  const joiner = startCommand(t, [...secondFlags, `--token-file=${tokenFile}`])
  await joiner.waitForLog({ event: 'ready' })
  t.equal(await joiner.stop(), 0)

  const restarted = startCommand(t, [...secondFlags, '--log-level=debug'])
  await restarted.waitForLog({ event: 'member-voter' })
  // If a concurrent test has taken the member's client port, commands find the new one only once the server is up.
  await restarted.waitForLog({ event: 'ready' })
  const status = JSON.parse((await lockkeeper('status', '--json', `--data-dir=${second}`)).stdout) as StatusOutput
  t.same(status.members.map(({ name, role }) => `${name} ${role}`).sort(), ['a voter', 'b voter'])
  t.equal(status.admission.policy.maxMembers, 5)

  await node.stop()
  await rm(join(first, 'member/etcd/member/wal'), { recursive: true })
  const { stdout: report } = await lockkeeper('doctor', `--data-dir=${first}`)
  t.same(report.match(/^ERROR +\S+/gm), ['ERROR    [MemberMissing]'], 'a restart cannot help without the WAL')
  await rm(join(first, 'member'), { recursive: true })
  const rejoinCommand = new RegExp(`run --data-dir ${first} --listen \\S+ --token-file -`)
  t.match(await lockkeeper('init', ...firstFlags), { code: 3, stderr: rejoinCommand })
})

t.test('`run` and `serve` leave an empty node empty, and say what to do', async t => {
  const dataDir = await temporaryDirectory(t)
  const flags = [`--data-dir=${dataDir}`, '--listen=127.0.0.1:0']
  t.match(await lockkeeper('serve', ...flags), { code: 2, stderr: /--etcd-endpoints.*`lockkeeper init`/ })
  t.same(await readdir(dataDir), [])
  t.match(await lockkeeper('run', ...flags), { code: 2, stderr: /--token-file -.*`lockkeeper init`/ })
  t.equal(await readDataIds(new MemberDir(join(dataDir, 'member'))), undefined)
})

t.test('doctor tells a node of `run` that has lost its data how to rejoin', async t => {
  const dataDir = await temporaryDirectory(t)
  await mkdir(serverMemberDir(dataDir).path)
  await reserveMemberDir(serverMemberDir(dataDir))
  const { code, stdout } = await lockkeeper('doctor', '--json', `--data-dir=${dataDir}`)
  t.equal(code, 1)
  t.match(JSON.parse(stdout), { findings: [{ code: 'MemberMissing', remediation: '`lockkeeper run --data-dir' }] })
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
  t.has(api.claim, { state: 'closed', clusterId: (await readDataIds(founder.memberDir))!.clusterId })
  t.equal(await readDataIds(other.memberDir), undefined)

  api.mode = 'down'
  t.same(await step(founder, other), ['start', 'KubernetesUnavailable'], 'only a pod without data needs the API')
})

t.test('a founder that returns after its claim has passed on never serves its own cluster', async t => {
  const api = new FakeKubernetes()
  const founder = api.createPod('etcd-0', await temporaryDirectory(t))
  const other = api.createPod('etcd-1', await temporaryDirectory(t))
  await step(founder, other, founder)
  t.ok(await readDataIds(founder.memberDir), 'it has bootstrapped')
  api.mode = 'down'
  t.same(await step(founder), ['KubernetesUnavailable'], 'and does not start before it has closed the claim')

  api.mode = 'working'
  const successor = api.createPod('etcd-0', await temporaryDirectory(t))
  t.same(await step(successor, successor), ['decide-again', 'WaitingForPods'], 'a new founder needs new statements')
  t.same(await step(other, successor, successor), ['decide-again', 'decide-again', 'decide-again'])
  api.offeredId = (await readDataIds(successor.memberDir))?.clusterId
  t.same(await step(founder, founder), ['decide-again', 'join'])
  t.equal(await readDataIds(founder.memberDir), undefined)
  t.notOk(existsSync(founder.memberDir.join(VOLUME_ID_FILE)))
})
