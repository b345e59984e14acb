/** Implements `app.lockkeeper`, which src/fastify.ts describes. */
import { hostname } from 'node:os'
import type { FastifyBaseLogger } from 'fastify'
import { findMember } from '../../admission/find-member.ts'
import { describeOutage } from '../../admission/responses.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { AdmissionService } from '../../admission/start.ts'
import { createPause } from '../../admission/state/pause.ts'
import { Problem, throwIfBlocked } from '../../api/plugins/problems.ts'
import type { MemberSummary } from '../../api/schemas/schemas.ts'
import { reportMembers } from '../../api/status/report.ts'
import { note } from '../../config/parse.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { asText, OptionReader } from '../../lib/option-reader.ts'

/** As the default of `member remove --timeout`. */
const REMOVAL_TIMEOUT_MS = 60_000

/** The registrations on one Fastify instance, oldest first. */
export type Registrations = readonly [AdmissionService, ...AdmissionService[]]

/** Each rejects with a LockkeeperError. */
export interface Operations {
  members: () => Promise<MemberSummary[]>
  remove: (member: string) => Promise<void>
  pause: (reason?: string) => Promise<void>
  resume: () => Promise<void>
}

/** Returns the operations on the cluster of `registrations`, to which the caller may add more later. */
export function createOperations (registrations: Registrations, logger: FastifyBaseLogger): Operations {
  const [admission] = registrations
  const change = async (operation: string, apply: () => Promise<unknown>): Promise<void> => {
    await attempt(operation, async () => {
      await requireOneCluster(registrations)
      await apply()
    })
  }
  return {
    members: async () => attempt('list the members', async () => listMembers(admission)),
    remove: async member => change(`remove member ${member}`, async () => remove(admission, member, logger)),
    pause: async reason => change('pause admission', async () => pause(admission, reason)),
    resume: async () => change('resume admission', async () => resume(admission))
  }
}

async function listMembers (admission: AdmissionService): Promise<MemberSummary[]> {
  const { members } = reportMembers(await readView(admission))
  // The URLs are arrays of the view, which admission goes on using.
  return structuredClone([...members])
}

async function remove (admission: AdmissionService, member: unknown, logger: FastifyBaseLogger): Promise<void> {
  const nameOrId = new OptionReader({ member }, ['member']).required('member', asText)
  const { id } = findMember(await readView(admission), nameOrId)
  // The application may power off the host next.
  const onUnsynced = (message: string): void => { logger.warn(message) }
  const options = { user: `application@${hostname()}`, awaitsSync: true, onUnsynced }
  const blocker = await admission.removeMember(id, 'requested by the application', REMOVAL_TIMEOUT_MS, options)
  if (blocker?.kind === 'refuse') throw new LockkeeperError(blocker.detail, { code: blocker.reason })
  throwIfBlocked(blocker)
}

async function pause (admission: AdmissionService, reason: unknown): Promise<void> {
  const text = new OptionReader({ reason }, ['reason']).optional('reason', value => note(asText(value)))
  throwIfBlocked(await admission.setPause(createPause(`application@${hostname()}`, text)))
}

async function resume (admission: AdmissionService): Promise<void> {
  throwIfBlocked(await admission.setPause(undefined, `application@${hostname()}`))
}

/** A cached view may lack the member of which an event has just told the application. */
async function readView ({ views }: AdmissionService): Promise<ClusterView> {
  const view = await views.refresh()
  if (view !== undefined) return view
  const { reason, detail } = describeOutage(views)
  throw new Problem(reason, detail)
}

async function requireOneCluster (registrations: Registrations): Promise<void> {
  if (registrations.length === 1) return
  const views = await Promise.all(registrations.map(readView))
  const clusterIds = new Set(views.map(({ clusterId }) => hexId(memberId(clusterId))))
  if (clusterIds.size === 1) return
  throw new UsageError('cannot tell which cluster app.lockkeeper should change', {
    evidence: [`This Fastify instance has registrations for the clusters ${[...clusterIds].join(' and ')}`],
    hint: 'Register each in a plugin of its own, and use that instance\'s decorator'
  })
}

/** Turns what a route would send as a 503 into an error for a program. */
async function attempt<T> (operation: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run()
  } catch (error) {
    if (!(error instanceof Problem)) throw error
    const hint = 'Try again once that is resolved'
    throw new LockkeeperError(`cannot ${operation}: ${error.message}`, { code: error.reason, hint })
  }
}
