import * as durable from '../../../lib/durable.ts'
import { formatLine } from '../../../lib/message.ts'
import { renderArgs, toPeerClientTls } from '../../etcd/config.ts'
import { createPeerClient } from '../../etcd/peers.ts'
import { describeExit, spawnEtcd } from '../../etcd/spawn.ts'
import type { EtcdExit } from '../../etcd/spawn.ts'
import { renewClientUrl } from '../../etcd/urls.ts'
import type { JoinEventListener } from '../../events.ts'
import type { MemberDir } from '../../state/directory.ts'
import type { StartingRunner } from './runner.ts'

/** Creates a runner that spawns etcd and passes each line of its log to `onLine`. */
export function createChildProcessRunner (
  memberDir: MemberDir, onEvent: JoinEventListener, onLine: (line: string) => void = () => undefined
): StartingRunner {
  return {
    // The directory lock is sufficient, because the joiner holds it for as long as etcd runs.
    reserveDirectory: async () => undefined,

    // The joiner detects unusable data from etcd's log when etcd exits.
    shouldDiscardData: async () => false,

    // Another process may have bound the client port since the last run.
    async prepareState (member) {
      const clientUrl = await renewClientUrl(member.clientUrl)
      if (member.etcd !== undefined && clientUrl !== member.clientUrl) {
        onEvent({ kind: 'client-url-changed', from: member.clientUrl, to: clientUrl })
      }
      return { ...member, clientUrl }
    },

    async start ({ config, binary }) {
      // Create the client first, so that an unreadable certificate cannot leave etcd running unsupervised.
      const client = await createPeerClient(toPeerClientTls(config))
      try {
        const args = renderArgs(config)
        await durable.remove(memberDir.exitFile).catch(() => undefined)
        const child = await spawnEtcd({ binary: binary.path, args, pidFile: memberDir.pidFile, onLine })
        onEvent({ kind: 'started', pid: child.pid, dataDir: memberDir.path })
        const exited = child.exited.then(async exit => recordFailure(memberDir, exit))
        return { client, exited, terminate: child.terminate }
      } catch (error) {
        client.close()
        throw error
      }
    }
  }
}

/** Writes a line of etcd's log to stderr. That is useful in a journal, but on a terminal it would bury other output. */
export function forwardEtcdLine (line: string): void {
  if (!process.stderr.isTTY) process.stderr.write(`${line}\n`)
}

/** Persists a failure for `lockkeeper doctor`. Best effort, because the disk may be full. */
async function recordFailure (memberDir: MemberDir, exit: EtcdExit): Promise<EtcdExit> {
  if (exit.code === 0 || exit.signal === 'SIGTERM') return exit
  await durable.writeFile(memberDir.exitFile, formatLine(describeExit(exit)), 0o600).catch(() => undefined)
  return exit
}
