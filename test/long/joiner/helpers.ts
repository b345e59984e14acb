/** Helpers shared by the joiner tests. */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import type { Teardown } from '../../support/etcd.ts'
import {
  createJoinToken, createViewerToken, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'

/** Sends SIGKILL and waits for the process to exit. */
export async function killAndWait (child: ChildProcess): Promise<void> {
  const exited = once(child, 'exit')
  child.kill('SIGKILL')
  await exited
}

interface TwoVoterCluster {
  readonly server: TestServer
  readonly token: string
  readonly viewerToken: string
}

/** Starts a server and a second voter, m2. A third voter can then fail and be replaced without loss of quorum. */
export async function startTwoVoterCluster (t: Teardown): Promise<TwoVoterCluster> {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const viewerToken = await createViewerToken(server)
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token)
  return { server, token, viewerToken }
}
