import t from 'tap'
import type { JoinContext } from '../../../../../src/member/join/context.ts'
import { superviseEtcd } from '../../../../../src/member/join/phases/supervise.ts'
import type { PreparedMember, RunningEtcd } from '../../../../../src/member/join/runners/runner.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import { joinPlatform } from '../../fixtures.ts'

t.test('the connections to etcd are closed before it is stopped, because it would wait for them', async t => {
  const memberDir = new MemberDir(t.testdir())
  const signal = AbortSignal.abort()
  const context = { memberDir, platform: joinPlatform(memberDir), signal, onEvent: () => undefined }
  const prepared = { member: { phase: 'joined', peerUrl: 'https://a:2380' }, config: { listenPeerUrls: [] } }
  const calls: string[] = []
  const client = { get: async () => undefined, close: () => calls.push('close') }
  let terminate = (): void => undefined
  const exited = new Promise(resolve => { terminate = () => { resolve(calls.push('terminate')) } })
  const etcd = { client, exited, terminate } as unknown as RunningEtcd
  await superviseEtcd(context as unknown as JoinContext, prepared as unknown as PreparedMember, etcd)
  t.same(calls.slice(0, 2), ['close', 'terminate'])
})
