/** The scenario without Lockkeeper: a naive join API, and joiners that reproduce k0sproject/k0s#5149. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { extractLastError, runDemoMember } from './member.ts'
import type { DemoMember } from './member.ts'
import { startNaiveApi } from './naive-api.ts'
import type { Sandbox } from './sandbox.ts'
import type { Scenario } from './scenario.ts'

/** The k0s timeout at the time of k0s#5149. Current versions wait four minutes. */
const JOIN_TIMEOUT_MS = 10_000
const RETRY_INTERVAL_MS = 500
/** Shortened from the 10 s in the k0s systemd unit. */
const RESTART_DELAY_MS = 1_000

type Reporter = (message: string) => void

export const withoutLockkeeper: Scenario = {
  // Long enough for a joiner to time out, restart and bootstrap a separate cluster.
  timeoutMs: JOIN_TIMEOUT_MS + 5_000,
  async startJoinApi (sandbox, seed) {
    const apiUrl = await startNaiveApi(seed.clientUrl, sandbox.signal)
    return async (joiner, report) => {
      // Restart the controller whenever it exits, as a service manager would.
      for (;;) {
        await runController(sandbox, apiUrl, joiner, report)
        await sleep(RESTART_DELAY_MS, undefined, { signal: sandbox.signal })
      }
    }
  }
}

async function runController (sandbox: Sandbox, apiUrl: string, joiner: DemoMember, report: Reporter): Promise<void> {
  const caFile = join(sandbox.directory, `${joiner.name}-ca.crt`)
  // This is the bug in k0s#5149: the CA file counts as proof of membership, although it is fetched before joining.
  if (existsSync(caFile)) {
    await runDemoMember(sandbox, joiner)
    return
  }
  await writeFile(caFile, '')

  const initialCluster = await requestJoin(sandbox.signal, apiUrl, joiner, report)
  if (initialCluster === undefined) return
  for (;;) {
    const exit = await runDemoMember(sandbox, joiner, initialCluster)
    // If two members are added concurrently, the first receives an incomplete member list, which etcd rejects.
    report(`was added, but etcd exited: ${extractLastError(exit)}`)
    await sleep(RESTART_DELAY_MS, undefined, { signal: sandbox.signal })
  }
}

/** Retries the join request until it succeeds. Returns the initial cluster, or undefined on timeout. */
async function requestJoin (
  sandboxSignal: AbortSignal, apiUrl: string, joiner: DemoMember, report: Reporter
): Promise<readonly string[] | undefined> {
  const timeout = AbortSignal.timeout(JOIN_TIMEOUT_MS)
  const signal = AbortSignal.any([sandboxSignal, timeout])
  let lastError = 'no response'
  try {
    for (;;) {
      const response = await fetch(apiUrl, { method: 'POST', body: JSON.stringify(joiner), signal })
      const body = await response.text()
      if (response.ok) {
        report('was added as a voter; starting etcd')
        return JSON.parse(body) as string[]
      }
      lastError = `${response.status} ${body}`
      await sleep(RETRY_INTERVAL_MS, undefined, { signal })
    }
  } catch (error) {
    if (sandboxSignal.aborted || !timeout.aborted) throw error
    report(`timed out after ${JOIN_TIMEOUT_MS / 1_000} s: ${lastError}`)
    return undefined
  }
}
