/** The half without Lockkeeper: a join API of the usual kind, and joiners that behave as in k0s's issue 5149. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { Half } from './scenario.ts'
import { runMember, whyEnded } from './member.ts'
import type { DemoMember } from './member.ts'
import { startNaiveApi } from './naive-api.ts'
import type { Stage } from './sandbox.ts'

/** As in the issue. Today's k0s waits for four minutes. */
const GIVE_UP_AFTER_MS = 10_000
const ASK_AGAIN_AFTER_MS = 500
/** k0s's systemd unit waits for 10 s. */
const RESTART_AFTER_MS = 1_000

export const withoutLockkeeper: Half = {
  // Enough to give up, restart and begin a cluster.
  patienceMs: GIVE_UP_AFTER_MS + 5_000,
  async openJoinApi (stage, first) {
    const api = await startNaiveApi(first.clientUrl, stage.signal)
    return async (joiner, say) => {
      // Like a service manager: restart whatever has ended.
      for (;;) {
        await runService(stage, api, joiner, say)
        await pause(RESTART_AFTER_MS, undefined, { signal: stage.signal })
      }
    }
  }
}

type Say = (words: string) => void

async function runService (stage: Stage, api: string, joiner: DemoMember, say: Say): Promise<void> {
  const ca = join(stage.folder, `${joiner.name}-ca.crt`)
  // The mistake of the issue: a CA file is taken for a membership, though it is fetched before joining.
  if (existsSync(ca)) {
    await runMember(stage, joiner)
    return
  }
  await writeFile(ca, '')

  const initialCluster = await ask(stage.signal, api, joiner, say)
  while (initialCluster !== undefined) {
    const end = await runMember(stage, joiner, initialCluster)
    // When two are added at once, the first is told an incomplete member list, which etcd does not accept.
    say(`was let in, but its etcd ends: ${whyEnded(end)}`)
    await pause(RESTART_AFTER_MS, undefined, { signal: stage.signal })
  }
}

/** @returns the initial cluster; undefined when the joiner has given up */
async function ask (
  signal: AbortSignal,
  api: string,
  joiner: DemoMember,
  say: Say
): Promise<readonly string[] | undefined> {
  const patience = AbortSignal.timeout(GIVE_UP_AFTER_MS)
  const either = AbortSignal.any([signal, patience])
  let last = 'no answer'
  try {
    for (;;) {
      const answer = await fetch(api, { method: 'POST', body: JSON.stringify(joiner), signal: either })
      const body = await answer.text()
      if (answer.ok) {
        say('has been added as a voter, and starts its etcd')
        return JSON.parse(body) as string[]
      }
      last = `${answer.status} ${body}`
      await pause(ASK_AGAIN_AFTER_MS, undefined, { signal: either })
    }
  } catch (error) {
    if (signal.aborted || !patience.aborted) throw error
    say(`gave up after ${GIVE_UP_AFTER_MS / 1_000} s: ${last}`)
    return undefined
  }
}
