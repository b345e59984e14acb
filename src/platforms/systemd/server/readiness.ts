/** Verifies that the installed server is ready, and describes it. */
import { existsSync } from 'node:fs'
import { verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import type { ServeFlags } from '../../../config/options.ts'
import { loadEtcdOptions, toAdmissionDeps, withEtcd } from '../../../etcd/connect.ts'
import type { EtcdOptions } from '../../../etcd/connect.ts'
import { errorMessage } from '../../../lib/errors.ts'
import { MemberDir } from '../../../member/state/directory.ts'
import { isAdmitted, readMemberFile } from '../../../member/state/member-file.ts'
import { checkServerReady } from '../../../server/health.ts'
import type { Readiness } from '../../../server/health.ts'
import { asServerOwner, readServerFile, serverFilePath } from '../../../server/server-file.ts'
import { readCluster } from '../quorum.ts'
import { describeReadyServer, verifyServerStep } from '../steps/verify-server.ts'
import { SERVICES } from '../units.ts'
import { waitForService } from '../wait.ts'
import type { ServiceWatch } from '../wait.ts'

const { name: SERVICE } = SERVICES.server

/** Returns the installed server's etcd connection options, or undefined if it has no state file. */
export async function loadServerEtcdOptions (dataDir: string): Promise<EtcdOptions | undefined> {
  return asServerOwner(dataDir, async () => {
    const server = await readServerFile(dataDir)
    if (server === undefined) return undefined
    const member = server.memberDir === undefined ? undefined : await readMemberFile(new MemberDir(server.memberDir))
    return loadEtcdOptions(server.etcd, isAdmitted(member) ? member : 'attached', server.peer)
  })
}

export function planVerification (dataDir: string, newMember?: ServiceWatch): Step {
  return verifyServerStep({
    newMember,
    checkReady: async () => checkReady(dataDir),
    confirmQuorum: async () => hasServerQuorum(dataDir)
  })
}

/** A server that is waiting for k0s, or for a quorum, cannot be ready. It must only keep running. */
export function verifyWaitingServerStep (): Step {
  return verifyStep(`confirm that ${SERVICE}.service is running`, async context => {
    await waitForService(SERVICE, async () => ({ ok: true }), context)
  })
}

async function hasServerQuorum (dataDir: string): Promise<boolean> {
  const etcd = await loadServerEtcdOptions(dataDir)
  if (etcd === undefined) return false
  const read = await withEtcd(etcd, async connection => readCluster(toAdmissionDeps(connection)))
  return read.ok && !read.view.stale
}

export async function checkReady (dataDir: string): Promise<Readiness> {
  if (!existsSync(serverFilePath(dataDir))) return { ok: false, message: `${SERVICE}.service is starting` }
  return asServerOwner(dataDir, async () => checkServerReady(dataDir))
    .catch((error: unknown) => ({ ok: false, message: errorMessage(error) }))
}

export async function summarize (dataDir: string, { k0s }: Pick<ServeFlags, 'k0s'>): Promise<string> {
  return asServerOwner(dataDir, async () => {
    const server = await readServerFile(dataDir)
    if (server === undefined) return 'The join API is ready.'
    const status = describeReadyServer(server)
    if (k0s !== undefined) {
      return `${status} Install Lockkeeper on every controller, then run ` +
        '`lockkeeper doctor`. Create tokens as usual: `k0s token create --role controller`.'
    }
    return server.etcdCaFile !== undefined
      ? `${status} To add members, run \`lockkeeper token create\` here, then ` +
      '`lockkeeper install member --token-file -` on each new host.'
      : `${status} It does not have the etcd CA key, so if etcd uses TLS, each joiner must provide its ` +
        'certificates with --cert-dir.'
  })
}
