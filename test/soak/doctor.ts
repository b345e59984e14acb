/** Runs `lockkeeper doctor`, and checks its verdict against the observed state. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Machine } from '../support/machines.ts'
import { nowMs } from './history.ts'
import { isInstalled, listDefects } from './observe.ts'
import type { Testbed } from './testbed.ts'

/** How long the verdict may lag. A server confirms some split brains with two checks, a minute apart. */
const MAX_DISAGREEMENT_MS = 150_000
const RETRY_MS = 10_000

export interface Finding {
  /** The host on which `doctor` ran. */
  readonly host: Machine
  readonly severity: 'error' | 'warning'
  readonly message: string
  readonly remediation: string
}

export interface Diagnosis {
  /** The observed defects. The cluster is whole if there are none. */
  readonly defects: readonly string[]
  readonly findings: readonly Finding[]
  /** The hosts on which `doctor` did not exit with 0. */
  readonly failed: readonly Machine[]
}

/** Runs `doctor` on every installed host, until its verdict matches the observed state or the time is up. */
export async function checkDoctor (testbed: Testbed): Promise<Diagnosis> {
  const deadlineMs = nowMs() + MAX_DISAGREEMENT_MS
  for (;;) {
    const defects = await listDefects(testbed)
    const diagnosis = { defects, ...await runDoctor(testbed) }
    const isStable = (await listDefects(testbed)).join() === defects.join()
    const disagreement = isStable ? findDisagreement(testbed, diagnosis) : 'the cluster does not settle'
    if (disagreement === undefined) return diagnosis
    if (nowMs() > deadlineMs) {
      testbed.reportViolation('doctor is right', `${disagreement}\n${formatDiagnosis(diagnosis)}`)
      return diagnosis
    }
    if (isStable) await sleep(RETRY_MS)
  }
}

async function runDoctor ({ hosts }: Testbed): Promise<Omit<Diagnosis, 'defects'>> {
  const reports = await Promise.all(hosts.filter(host => isInstalled(host, 'etcd')).map(async host => {
    const { code, output } = await host.run('setsid --wait timeout 60 ./lockkeeper doctor --json')
    const json = /^\{.*^\}|^\{[^\n]*\}$/ms.exec(output)?.[0]
    const findings = json === undefined
      ? [{ severity: 'error', message: `exit ${code}`, remediation: output.trim() } as const]
      : (JSON.parse(json) as { findings: Array<Omit<Finding, 'host'>> }).findings
    return { host, code, findings: findings.map(finding => ({ ...finding, host })) }
  }))
  const failed = reports.filter(({ code }) => code !== 0).map(({ host }) => host)
  return { findings: reports.flatMap(({ findings }) => findings), failed }
}

function findDisagreement (testbed: Testbed, { defects, findings, failed }: Diagnosis): string | undefined {
  const serving = testbed.listServing()
  const servingHosts = [...serving.values()].flat()
  const silent = testbed.hosts.find(host => isInstalled(host, 'etcd') && !servingHosts.includes(host) &&
    !failed.includes(host))
  if (silent !== undefined && defects.length === 0) return `it exits with 0 on ${silent.name}, which does not serve`
  if (serving.size > 1) {
    const unaware = [...serving].find(([, hosts]) => !findings.some(it => hosts.includes(it.host) && isSplitBrain(it)))
    return unaware && `two clusters keep serving, and ${unaware[0]} does not report it`
  }
  if (defects.length > 0) {
    const isReported = servingHosts.length === 0 ? silent === undefined : failed.some(it => servingHosts.includes(it))
    return isReported ? undefined : 'it exits with 0, but the cluster is not whole'
  }
  // These two need an operator although the cluster works: its data has diverged, or it is about to reject writes.
  const falseAlarm = findings.find(finding => finding.severity === 'error' && servingHosts.includes(finding.host) &&
    !isSplitBrain(finding) && !finding.message.includes('of its quota'))
  return falseAlarm && `it fails on ${falseAlarm.host.name}, but the cluster is whole`
}

function isSplitBrain ({ message }: Finding): boolean {
  return message.includes('split brain')
}

/** Lists the defects and the errors, one per line. */
export function formatDiagnosis ({ defects, findings }: Diagnosis): string {
  const errors = findings.filter(({ severity }) => severity === 'error')
  return [
    ...defects.map(defect => `observed: ${defect}`),
    ...errors.map(({ host, message, remediation }) => `doctor on ${host.name}: ${message} ${remediation}`)
  ].join('\n')
}
