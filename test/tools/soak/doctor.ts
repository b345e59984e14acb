/** Runs `lockkeeper doctor`, and checks its verdict against the observed state. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Finding as DoctorFinding } from '../../../src/api/status/findings.ts'
import { findDisagreement, parseDoctorReport } from '../audit/rules.ts'
import type { DoctorReport } from '../audit/rules.ts'
import type { Machine } from '../../support/machines.ts'
import { nowMs } from './history.ts'
import { isInstalled, listDefects } from './observe.ts'
import type { Testbed } from './testbed.ts'

/** How long the verdict may lag. A server confirms some split brains with two checks, a minute apart. */
const MAX_DISAGREEMENT_MS = 150_000
const RETRY_MS = 10_000

export interface Finding extends DoctorFinding {
  /** The host on which `doctor` ran. */
  readonly host: Machine
}

export interface Diagnosis {
  /** The observed defects. The cluster is whole if there are none. */
  readonly defects: readonly string[]
  readonly findings: readonly Finding[]
  /** Whether `doctor` exited with 0 on every host. */
  readonly hasPassed: boolean
}

/** Runs `doctor` on every installed host, until its verdict matches the observed state or the time is up. */
export async function checkDoctor (testbed: Testbed): Promise<Diagnosis> {
  const deadlineMs = nowMs() + MAX_DISAGREEMENT_MS
  for (;;) {
    const defects = await listDefects(testbed)
    const reports = await runDoctor(testbed)
    const laterDefects = await listDefects(testbed)
    const isStable = laterDefects.join() === defects.join()
    const facts = { reports, serving: testbed.listServingNames(), isWhole: defects.length === 0 }
    const disagreement = isStable ? findDisagreement(facts) : 'the cluster does not settle'
    const diagnosis = toDiagnosis(testbed, defects, reports)
    if (disagreement === undefined) return diagnosis
    if (nowMs() > deadlineMs) {
      testbed.reportViolation('doctor is right', `${disagreement}\n${formatDiagnosis(diagnosis)}`)
      return diagnosis
    }
    if (isStable) await sleep(RETRY_MS)
  }
}

async function runDoctor ({ hosts }: Testbed): Promise<DoctorReport[]> {
  const installed = hosts.filter(host => isInstalled(host, 'etcd'))
  return Promise.all(installed.map(async host => {
    const { code, output } = await host.run('timeout 60 ./lockkeeper doctor --json')
    return parseDoctorReport(host.name, code, output)
  }))
}

function toDiagnosis ({ hosts }: Testbed, defects: readonly string[], reports: readonly DoctorReport[]): Diagnosis {
  const findings = hosts.flatMap(host => {
    const report = reports.find(report => report.host === host.name)
    return report?.findings.map(finding => ({ ...finding, host })) ?? []
  })
  return { defects, findings, hasPassed: reports.every(({ verdict }) => verdict === 'passed') }
}

/** Lists the defects and the errors, one per line. */
export function formatDiagnosis ({ defects, findings }: Diagnosis): string {
  const errors = findings.filter(({ severity }) => severity === 'error')
  return [
    ...defects.map(defect => `observed: ${defect}`),
    ...errors.map(({ host, message, remediation }) => `doctor on ${host.name}: ${message} ${remediation}`)
  ].join('\n')
}
