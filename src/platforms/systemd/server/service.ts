/** The checks and steps that every kind of server needs. */
import { join } from 'node:path'
import type { Transaction } from '../../../cluster/plan/transaction.ts'
import { requireBothOrNeither } from '../../../config/etcd-access.ts'
import type { ServeFlags } from '../../../config/options.ts'
import * as durable from '../../../lib/durable.ts'
import { urlPort } from '../../../lib/net.ts'
import type { Result } from '../../../lib/result.ts'
import { readStateFile } from '../../../lib/state-file.ts'
import { asServerOwner, readServerFile, serverFilePath } from '../../../server/server-file.ts'
import { isHiddenFromServices, listAccessChecks } from '../preflight/access.ts'
import type { PreflightCheck } from '../preflight/checks.ts'
import { listUnitChecks } from '../preflight/unit.ts'
import type { ServiceConfig } from '../service-config.ts'
import { listEntries, pinDirectory } from '../steps/data-dir.ts'
import type { ProgramPlan } from '../steps/program.ts'
import { planService } from '../steps/service.ts'
import type { ServicePlan, ServiceSpec } from '../steps/service.ts'
import { readServiceState } from '../systemctl.ts'
import { SERVICES } from '../units.ts'
import { checkReady } from './readiness.ts'

const { name: SERVICE } = SERVICES.server

export interface ServerRequest {
  readonly config: ServiceConfig
  /** `config`, as the service will parse it. */
  readonly flags: ServeFlags
  readonly dataDir: string | undefined
  /** The directory for programs. */
  readonly binDir?: string | undefined
  /** The options for one particular cluster that are in the config file, but were not given again. */
  readonly keptOptions?: readonly string[]
}

export async function planServerService (
  { config, flags }: ServerRequest, { searchPath, digest }: ProgramPlan, spec: Omit<ServiceSpec, 'role'>
): Promise<ServicePlan> {
  const check = async (): Promise<Result> => checkReady(spec.dataDir)
  // A rollback waits only for a server that is ready now.
  const { ok: isReadyNow } = await check()
  return planService({
    ...spec,
    role: 'server',
    config,
    searchPath,
    // `flags` includes the options that --k0s implies.
    restartTriggers: [digest, { ...flags, dataDir: spec.dataDir }, spec.restartTriggers],
    checkRecovered: isReadyNow ? spec.checkRecovered ?? check : undefined,
    async guardStart (transaction, start) {
      await restoreStateOnRollback(spec.dataDir, transaction)
      await start()
    }
  })
}

/** Arranges for a rollback to restore `server.json`, or to remove the server's files if this is its first start. */
async function restoreStateOnRollback (dataDir: string, { onRollback }: Transaction): Promise<void> {
  const path = serverFilePath(dataDir)
  const requireSameDirectory = await pinDirectory(dataDir)
  const isFirstUse = (await listEntries(dataDir)).length === 0
  const content = await asServerOwner(dataDir, async () => readStateFile(path))
  onRollback(`restore the contents of ${dataDir}`, async () => asServerOwner(dataDir, async () => {
    await requireSameDirectory()
    if (isFirstUse) await removeEntries(dataDir)
    if (content !== undefined) await durable.writeFile(path, content, 0o600)
  }))
}

async function removeEntries (directory: string): Promise<void> {
  for (const name of await listEntries(directory)) await durable.removeTree(join(directory, name))
}

/** Lists what the service needs and the installer does not write, for {@link Plan.inputs}. */
export function listInputs (
  { flags, dataDir = SERVICES.server.dataDir }: ServerRequest, program: ProgramPlan
): string[] {
  return [dataDir, ...listFileOptions(flags), ...program.inputs]
}

function listFileOptions (flags: ServeFlags): string[] {
  return [
    flags.pkiDir, flags.tlsCert, flags.tlsKey, flags.kubeconfig, flags.etcdCa, flags.etcdCert, flags.etcdKey,
    flags.etcdPeerCert, flags.etcdPeerKey, flags.etcdPasswordFile
  ].filter(path => path !== undefined)
}

export async function listCommonChecks (
  flags: ServeFlags, user: string, checkPort: PreflightCheck, pendingDir?: string
): Promise<PreflightCheck[]> {
  const isPending = (path: string): boolean =>
    pendingDir !== undefined && path.startsWith(join(pendingDir, '/')) && !isHiddenFromServices(path)
  const paths = listFileOptions(flags).filter(path => !isPending(path))
  return [
    () => requireBothOrNeither(['--tls-cert', flags.tlsCert], ['--tls-key', flags.tlsKey]),
    ...await listAccessChecks('server', paths, user),
    checkPort,
    ...await listUnitChecks(['server'], user)
  ]
}

/** Returns the port of the running service, if any. Without a state file, assumes the default port. */
export async function readCurrentPort (dataDir: string): Promise<number | undefined> {
  if ((await readServiceState(SERVICE)).status !== 'running') return undefined
  const server = await asServerOwner(dataDir, async () => readServerFile(dataDir))
  return server === undefined ? 9443 : urlPort(server.localUrl)
}
