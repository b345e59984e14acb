import { findPod } from '../platforms/kubernetes/pod.ts'

/** The pod of the Helm chart in which this command runs, if any. It is apart from platform.ts so that it loads fast. */
export const currentPod = findPod()
