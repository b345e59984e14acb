/** Installs and removes the unit that makes restarts and reboots take turns. Neither restarts etcd. */
import { dirname } from 'node:path'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { ignoreCodes } from '../../../lib/errors.ts'
import { readUnitFile, UNIT_DIR } from '../../../lib/unit-file.ts'
import { K0S_SERVICE } from '../../../server/k0s/unit.ts'
import { TURN_UNIT } from '../assets.ts'
import { readServiceState, systemctl, unitFilePath } from '../systemctl.ts'
import { SERVICES } from '../units.ts'
import { createSymlink, ensureAbsent, ensureFile, entryExists } from './files.ts'
import { reloadStep } from './service.ts'

const NAME = 'lockkeeper-turn'
const UNIT_PATH = unitFilePath(NAME)

interface TurnUnitSpec {
  /** The service that runs etcd. Undefined if it is another tool's, in which case the operator enables the unit. */
  readonly service: string | undefined
  /** The PATH on which the unit finds Lockkeeper, if systemd's default does not include it. */
  readonly searchPath: string | undefined
}

/** Plans to install the unit, and to start it if etcd's service is running. Leaves a masked unit alone. */
export async function planTurnUnit ({ service, searchPath }: TurnUnitSpec): Promise<Step[]> {
  if (await isMasked()) return []
  const environment = searchPath === undefined ? '' : `Environment=PATH=${searchPath}\n`
  const text = TURN_UNIT.replaceAll(' etcd.service', ` ${service ?? SERVICES.member.name}.service`)
    .replaceAll('=etcd.service', `=${service ?? SERVICES.member.name}.service`)
    .replace('[Service]\n', () => `[Service]\n${environment}`)
  const steps = await ensureFile(UNIT_PATH, text, 0o644)
  if (service !== undefined && !await entryExists(linkPath(service))) {
    steps.push(applyStep(`enable ${NAME}.service`, async transaction => {
      await createSymlink(UNIT_PATH, linkPath(service), transaction)
    }))
  }
  const state = await readServiceState(NAME)
  if (steps.length > 0 || state.needsReload) steps.push(reloadStep())
  if (service === undefined || state.status !== 'stopped') return steps
  // Any later start of that service starts the unit too.
  const isEtcdStopped = (await readServiceState(service)).status === 'stopped'
  if (isEtcdStopped) return steps
  return [...steps, applyStep(`start ${NAME}.service`, async ({ onRollback }) => {
    onRollback(`stop ${NAME}.service`, async () => systemctl('stop', NAME))
    // The job waits for etcd, which may have no quorum yet.
    await systemctl('start', '--no-block', NAME)
  })]
}

/** Plans to remove the unit. The caller reloads systemd. */
export async function planTurnUnitRemoval (): Promise<Step[]> {
  const steps: Step[] = []
  if ((await readServiceState(NAME)).status !== 'stopped') {
    steps.push(applyStep(`stop ${NAME}.service`, async ({ afterRollback }) => {
      afterRollback(`start ${NAME}.service`, async () => {
        await systemctl('daemon-reload')
        await systemctl('start', '--no-block', NAME)
      })
      // In a shutdown hook, the job may be waiting for this command.
      await systemctl('stop', '--no-block', NAME)
    }))
  }
  for (const service of [SERVICES.member.name, K0S_SERVICE]) steps.push(...await ensureUnlinked(service))
  return await isMasked() ? steps : [...steps, ...await ensureAbsent(UNIT_PATH)]
}

async function ensureUnlinked (service: string): Promise<Step[]> {
  const path = linkPath(service)
  if (!await entryExists(path)) return []
  return [...await ensureAbsent(path), applyStep(`remove ${dirname(path)} if it is empty`, async ({ onCommit }) => {
    onCommit(async () => durable.rmdir(dirname(path)).catch(ignoreCodes('ENOTEMPTY')))
  })]
}

function linkPath (service: string): string {
  return `${UNIT_DIR}/${service}.service.wants/${NAME}.service`
}

async function isMasked (): Promise<boolean> {
  return (await readUnitFile(NAME))?.text === ''
}
