import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { explainOtherData, explainUnwritableVolume } from './other-data.ts'
import type { Pod } from './pod.ts'

/** Reports a pod that runs no member, because the data on its volume is not its own, or it cannot write there. */
export async function diagnoseVolume (pod: Pod, memberDir: MemberDir): Promise<Finding | undefined> {
  const found = await explainOtherData(pod, memberDir)
  if (found !== undefined) return createFinding('ForeignData', `${found.message}.`, `${found.remediation}.`)
  const denial = await explainUnwritableVolume(pod, memberDir)
  return denial && createFinding('VolumeNotWritable', `${denial.message}.`, `${denial.remediation}.`)
}
