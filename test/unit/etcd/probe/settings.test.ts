import t from 'tap'
import type { EtcdHttpClient } from '../../../../src/etcd/probe/peer-port.ts'
import { createSettingsReader } from '../../../../src/etcd/probe/settings.ts'

t.test('a member that is too busy to tell its settings has those that it had before', async t => {
  let now = 0
  t.intercept(performance, 'now', { value: () => now })
  let text: string | undefined
  let asked = 0
  const get = async (_url: string, path: string): Promise<unknown> => {
    if (path === '/metrics') asked++
    return text === undefined ? undefined : { text }
  }
  const read = createSettingsReader({ get } as unknown as EtcdHttpClient, () => 'https://m1:2379')
  const later = async (ms: number): Promise<unknown> => { now += ms; return read(1_000) }
  t.same(await later(0), {})
  t.same([await later(999), asked], [{}, 1], 'a crowd of joiners is no crowd of questions')
  text = 'etcd_server_quota_backend_bytes 8e+09\n'
  t.match(await later(1), { quotaBytes: 8e9 })
  text = undefined
  t.match([await later(5_000), asked], [{ quotaBytes: 8e9 }, 3])
})
