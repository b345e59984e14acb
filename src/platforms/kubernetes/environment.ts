/** What commands do in a pod of the Helm chart. Every command imports this file, so it loads the rest on demand. */
import { UsageError } from '../../lib/errors.ts'
import type { Environment } from '../environment.ts'
import { podPlatform } from './platform.ts'
import { findPod } from './pod.ts'
import type { Pod } from './pod.ts'

/** Returns the environment of the pod in which this process runs, if any. */
export function findPodEnvironment (): Environment | undefined {
  const pod = findPod()
  return pod === undefined ? undefined : podEnvironment(pod)
}

function podEnvironment (pod: Pod): Environment {
  return {
    hasFixedNode: true,
    bootstrapBlocker: {
      summary: 'this is a pod of the Helm chart, whose pods create their cluster by themselves',
      hint: 'If they have not, their events say why'
    },
    rotationBlocker: {
      summary: 'a pod shares them with the Secrets of its release, whose operator must replace them',
      hint: 'Use `lockkeeper restore --new-ca`, which takes an outage'
    },
    async requireOwnData () {
      const { requireOwnVolume } = await import('./other-data.ts')
      await requireOwnVolume(pod)
    },
    async diagnoseStorage (memberDir) {
      const { diagnoseVolume } = await import('./diagnosis.ts')
      return diagnoseVolume(pod, memberDir)
    },
    async keepMember () {
      const { keepMember } = await import('./imports.ts')
      const { podMemberDir } = await import('./volume.ts')
      const wasOutdated = await keepMember(podMemberDir())
      const outcome = wasOutdated ? 'keeps its member, and no longer waits for an import' : 'has no outdated import'
      return `${pod.name} ${outcome}.`
    },
    openPlatform: memberDir => podPlatform(memberDir, pod),
    async runNode (flags, logger, signal) {
      const { runPod } = await import('./run.ts')
      await runPod({ pod, flags, logger, signal })
    },
    async prepareRestore (hostOption) {
      if (hostOption !== undefined) {
        throw new UsageError(`cannot use ${hostOption} in a pod: the chart configures the node`)
      }
      const { openPodHost } = await import('./restore.ts')
      const { podVolumeDir } = await import('./volume.ts')
      return { lockDir: podVolumeDir(), openHost: async () => openPodHost(pod) }
    }
  }
}
