import t from 'tap'
import type { EtcdHttpClient } from '../../../../src/etcd/probe/http-client.ts'
import { createSettingsReader } from '../../../../src/etcd/probe/settings.ts'

t.test('returns the last known settings if the member stops responding', async t => {
  let nowMs = 0
  t.intercept(performance, 'now', { value: () => nowMs })
  let text: string | undefined
  let requestCount = 0
  const get = async (_url: string, path: string): Promise<unknown> => {
    if (path === '/metrics') requestCount++
    return text === undefined ? undefined : { text }
  }
  const readSettings = createSettingsReader({ get } as unknown as EtcdHttpClient, () => 'https://m1:2379')
  const readAfter = async (delayMs: number): Promise<unknown> => { nowMs += delayMs; return readSettings(1_000) }
  t.same(await readAfter(0), {})
  t.same([await readAfter(999), requestCount], [{}, 1], 'a failed read is not retried within one second')
  text = 'etcd_server_quota_backend_bytes 8e+09\n'
  t.match(await readAfter(1), { quotaBytes: 8e9 })
  text = undefined
  t.match([await readAfter(5_000), requestCount], [{ quotaBytes: 8e9 }, 3])
})
