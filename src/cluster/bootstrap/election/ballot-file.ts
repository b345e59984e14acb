/** Stores a host's ballot in the server's data directory, where neither a rollback nor `uninstall` deletes it. */
import { readFile, stat } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import * as durable from '../../../lib/durable.ts'
import { jsonParser } from '../../../lib/json.ts'
import { withOwnerOf } from '../../../lib/privileges.ts'
import { readJsonFile, writeStateFile } from '../../../lib/state-file.ts'
import { deriveId, randomId } from './ids.ts'
import { resumeBallot } from './rules.ts'
import type { Ballot, StoredBallot } from './rules.ts'
import { BALLOT_PROPERTIES, ID } from './statement.ts'

/** The hypervisor or the firmware sets it, so it is not part of a disk image. Only root can read it. */
const HARDWARE_ID_FILE = '/sys/class/dmi/id/product_uuid'

const parseBallot: (text: string) => StoredBallot | undefined = jsonParser({
  type: 'object',
  properties: { ...BALLOT_PROPERTIES, electionId: ID, machineId: ID, hardwareId: ID },
  required: ['diskId', 'role', 'electionId', 'machineId']
})

/** Holds a host's current ballot. */
export interface BallotStore {
  readonly read: () => Ballot
  /** Resolves once the ballot is stored. Only then does `read` return it. */
  readonly write: (ballot: Ballot) => Promise<void>
}

/** Returns the path of the ballot of the node in `serverDir`. */
export function ballotPath (serverDir: string): string {
  return join(serverDir, 'election.json')
}

/** Returns a store that forgets its ballot when the process exits. */
export function keepInMemory (initial: Ballot = { diskId: randomId(), role: 'candidate' }): BallotStore {
  let current = initial
  return { read: () => current, write: async ballot => { current = ballot } }
}

/**
 * Opens a node's ballot for an election, without writing it. A damaged file may have held any promise, so its host
 * only joins.
 * @param name the value of --name. It identifies the machine too, because no two members have the same name.
 * @param uuidFile has the machine's hardware UUID
 */
export async function openBallot (
  serverDir: string, electionId: string, name = hostname(), uuidFile = HARDWARE_ID_FILE
): Promise<BallotStore> {
  const uuid = await readFile(uuidFile, 'utf8').catch(() => '')
  const machineId = deriveId(name, uuid)
  const hardwareId = await identifyHardware(serverDir, uuid)
  let fresh: StoredBallot = { electionId, machineId, hardwareId, diskId: randomId(), role: 'candidate' }
  const stored = await readBallot(serverDir, () => { fresh = { ...fresh, role: 'joiner' } })
  let current = resumeBallot(stored, fresh)
  return {
    read: () => current,
    async write ({ diskId, role, promise }) {
      await createServerDir(serverDir)
      const next = { electionId, machineId, hardwareId: await identifyHardware(serverDir, uuid), diskId, role, promise }
      await writeBallot(serverDir, next)
      current = next
    }
  }
}

/** The containers on one machine share its UUID, so a copy of their directory must get another ID too. */
async function identifyHardware (serverDir: string, uuid: string): Promise<string | undefined> {
  const directory = await stat(serverDir).catch(() => undefined)
  if (uuid === '' || directory === undefined) return undefined
  return deriveId(uuid, directory.dev, directory.ino, directory.birthtimeMs)
}

/** Creates the directory for the files of an election, unless it exists. */
export async function createServerDir (serverDir: string): Promise<void> {
  await withOwnerOf(ballotPath(serverDir), async () => durable.mkdir(serverDir, 0o700))
}

/** Reads a node's ballot, for whichever election it is. */
export async function readBallot (serverDir: string, onMalformed?: () => void): Promise<StoredBallot | undefined> {
  const path = ballotPath(serverDir)
  return withOwnerOf(path, async () => readJsonFile(path, parseBallot, onMalformed))
}

/** Records that the cluster exists, if the node has a ballot. A founder must do so before other hosts can join. */
export async function closeBallot (serverDir: string): Promise<void> {
  const stored = await readBallot(serverDir)
  if (stored !== undefined && stored.role !== 'joiner') await writeBallot(serverDir, { ...stored, role: 'joiner' })
}

async function writeBallot (serverDir: string, ballot: StoredBallot): Promise<void> {
  const path = ballotPath(serverDir)
  await withOwnerOf(path, async () => writeStateFile(path, ballot))
}
