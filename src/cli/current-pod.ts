import { findPod } from '../platforms/kubernetes/pod.ts'

/** The pod of the Helm chart in which this command runs, if any. It is apart from platform.ts so that it loads fast. */
export const currentPod = findPod()

/**
 * Checks that a command in a pod does not act for another pod's member. Does nothing elsewhere.
 * @throws RefusedError if the pod's volume is a copy
 */
export async function checkPodVolume (): Promise<void> {
  if (currentPod === undefined) return
  const { requireOwnVolume } = await import('../platforms/kubernetes/other-data.ts')
  await requireOwnVolume(currentPod)
}
