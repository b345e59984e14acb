/** A controller that joins the cluster of server.ts, and runs its etcd. See docs/library.md. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { requestMembership } from 'lockkeeper/client'

function env (name: string): string {
  const value = process.env[name] ?? ''
  if (value === '') throw new Error(`${name} is not set`)
  return value
}

const stop = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => { stop.abort() })

async function runEtcd (): Promise<void> {
  const exited = new AbortController()
  const member = await requestMembership({
    token: process.env['JOIN_SECRET'],
    server: { url: env('API_URL'), ca: env('API_CA') },
    name: env('NAME'),
    peerUrl: env('PEER_URL'),
    dataDir: env('DATA_DIR'),
    signal: AbortSignal.any([stop.signal, exited.signal]),
    onWait: ({ detail, position }) => { console.log(`waiting (position ${position ?? 'none'}): ${detail}`) }
  })
  const etcd = spawn(member.etcdBinary, member.etcdArgs, { stdio: 'inherit' })
  const exit = once(etcd, 'exit').catch(console.error).finally(() => { exited.abort() })
  try {
    await member.waitUntilVoter()
    console.log(`member ${member.memberId} is a voter, at ${member.clientUrl}`)
    if (!stop.signal.aborted) await Promise.race([exit, once(stop.signal, 'abort', { signal: exited.signal })])
  } finally {
    // This comes after the removal of a member that was stopped before its promotion.
    etcd.kill()
    await exit
  }
}

while (!stop.signal.aborted) {
  await runEtcd().catch((error: unknown) => {
    if (!(error instanceof Error) || error.name !== 'AbortError') throw error
  })
  await sleep(1_000, undefined, { signal: stop.signal }).catch(() => undefined)
}
