import { HOST_ENVIRONMENT } from '../platforms/environment.ts'
import { findPodEnvironment } from '../platforms/kubernetes/environment.ts'

/** Where this command runs. No other code asks whether that is a pod. */
export const environment = findPodEnvironment() ?? HOST_ENVIRONMENT
