/** Runs one operation in a copy of one state, and audits the result. */
import { audit } from '../audit/audit.ts'
import type { AuditedSite, Expectations } from '../audit/site.ts'
import { until } from '../../support/until.ts'
import type { Host } from './host.ts'
import type { Operation } from './operations.ts'
import { formatCommand, NotApplicable, waitUntilStarted } from './operator.ts'
import type { Operator } from './operator.ts'
import { findClient } from './procedures.ts'
import type { Site, Snapshot } from './site.ts'

const REPAIR_TIMEOUT_MS = 180_000

/** @returns why the operation does not apply, if it does not */
export async function runCell (
  operator: Operator, snapshot: Snapshot, operation: Operation
): Promise<string | undefined> {
  const { site } = operator
  await site.load(snapshot)
  await Promise.all(site.hosts.map(waitUntilStarted))
  await operator.write('before-operation')
  site.log('the operation begins')
  try {
    await operation(operator)
  } catch (error) {
    if (error instanceof NotApplicable) return error.message
    throw error
  }
  await operator.write('after-operation')
  site.log('the audit begins')
  await audit(toAuditedSite(operator))
  const warning = site.hosts.map(({ service }) => service?.findLine('(node:')).find(line => line !== undefined)
  if (warning !== undefined) throw new Error(`Node has printed a warning: ${warning}`)
  return undefined
}

function toAuditedSite (operator: Operator): AuditedSite<Host> {
  const { site } = operator
  const listHosts = (): Host[] => site.hosts.filter(({ config }) => config.options !== undefined)
  return {
    listHosts,
    startHosts: async () => operator.boot(listHosts()),
    lockkeeper: async (host, args) => host.run(formatCommand(host, args)),
    readExpectations: () => readExpectations(site),
    async repair () {
      await until('`doctor` passes', async () => operator.consultDoctor(site.node, ['error']), REPAIR_TIMEOUT_MS)
    },
    async addHosts () {
      const former = listHosts().findLast(host => !site.members.includes(host))
      if (former !== undefined) await operator.rejoin(former)
      await operator.join(await site.bootSpare())
    }
  }
}

function readExpectations (site: Site): Expectations {
  const { clusterId, mayHaveRival = false, keys, oldestCa, tokens } = site.facts
  const findClients = (cas: Iterable<number>): string[] => [...cas].flatMap(ca => findClient(site, ca) ?? [])
  return {
    clusterId,
    mayHaveRival,
    keys,
    currentClients: findClients(new Set(site.members.map(({ config }) => config.ca))),
    retiredClients: findClients(Array(oldestCa).keys()),
    revokedTokens: tokens.revoked
  }
}
