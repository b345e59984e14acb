/** Re-exports the parts of the Kubernetes client that we use, so that they can be lazy-loaded and tree-shaken. */
export {
  ApiException, AppsV1Api, CoreV1Api, createConfiguration, CustomObjectsApi, KubeConfig, ServerConfiguration
} from '@kubernetes/client-node'
