import t from 'tap'
import type { EtcdHttpClient } from '../../../../src/etcd/probe/http-client.ts'
import {
  createSettingsReader, fetchSettings, UNKNOWN_SETTINGS
} from '../../../../src/etcd/probe/member-settings.ts'

t.test('returns the last known settings if the member stops responding', async t => {
  let nowMs = 0
  t.intercept(performance, 'now', { value: () => nowMs })
  let text: string | undefined
  let requestCount = 0
  const get = async (_url: string, path: string): Promise<unknown> => {
    if (path === '/metrics') requestCount++
    return text === undefined ? undefined : { isVerified: true, text }
  }
  const readSettings = createSettingsReader(async timeoutMs => {
    return fetchSettings({ get } as unknown as EtcdHttpClient, 'https://m1:2379', timeoutMs)
  })
  const readAfter = async (delayMs: number): Promise<unknown> => { nowMs += delayMs; return readSettings(1_000) }
  t.same(await readAfter(0), UNKNOWN_SETTINGS)
  t.same([await readAfter(999), requestCount], [UNKNOWN_SETTINGS, 1], 'a failed read is not retried within one second')
  text = 'etcd_server_quota_backend_bytes 8e+09\n'
  t.match(await readAfter(1), { flags: { 'quota-backend-bytes': '8000000000' } })
  text = undefined
  t.match([await readAfter(5_000), requestCount], [{ flags: { 'quota-backend-bytes': '8000000000' } }, 3])
})

t.test('reports the flags that a member configured through the environment or YAML does not expose', async t => {
  const fetchWith = async (...cmdline: string[]): Promise<unknown> => {
    const get = async (_url: string, path: string): Promise<unknown> => ({
      isVerified: true,
      text: path === '/metrics' ? 'etcd_server_quota_backend_bytes 8e+09\n' : JSON.stringify({ cmdline })
    })
    return fetchSettings({ get } as unknown as EtcdHttpClient, 'https://m1:2379', 1_000)
  }
  const quota = { 'quota-backend-bytes': '8000000000' }
  const hidden = { flags: quota, unknownFlags: UNKNOWN_SETTINGS.unknownFlags.slice(1) }
  const flags = ['--initial-advertise-peer-urls=https://m1:2380', '--auto-compaction-retention', '5m']
  t.same(await fetchWith('etcd'), hidden)
  t.same(await fetchWith('etcd', '--config-file=etcd.yaml', ...flags), hidden)
  t.same(await fetchWith('etcd', ...flags),
    { flags: { ...quota, 'auto-compaction-retention': '5m' }, unknownFlags: [] })
})

t.test('keeps each flag that can be read, whatever is known of the quota', async t => {
  const cmdline = ['etcd', '--initial-advertise-peer-urls=https://m1:2380', '--max-txn-ops=1024']
  const fetchWith = async (metrics: string | undefined): Promise<unknown> => {
    const get = async (_url: string, path: string): Promise<unknown> => {
      const text = path === '/metrics' ? metrics : JSON.stringify({ cmdline })
      return text === undefined ? undefined : { isVerified: true, text }
    }
    return fetchSettings({ get } as unknown as EtcdHttpClient, 'https://m1:2379', 1_000)
  }
  t.same(await fetchWith('etcd_server_quota_backend_bytes -5'),
    { flags: { 'max-txn-ops': '1024', 'quota-backend-bytes': '-1' }, unknownFlags: [] })
  t.same(await fetchWith(undefined), { flags: { 'max-txn-ops': '1024' }, unknownFlags: ['quota-backend-bytes'] })
})

t.test('a flag that one refresh cannot read keeps its value', async t => {
  let nowMs = 0
  t.intercept(performance, 'now', { value: () => nowMs })
  const results = [
    { flags: { 'max-txn-ops': '1024', 'heartbeat-interval': '50' }, unknownFlags: [] },
    { flags: {}, unknownFlags: ['max-txn-ops', 'election-timeout'] }
  ]
  const readSettings = createSettingsReader(async () => results.shift())
  await readSettings(1_000)
  nowMs += 5_000
  t.same(await readSettings(1_000), { flags: { 'max-txn-ops': '1024' }, unknownFlags: ['election-timeout'] })
})
