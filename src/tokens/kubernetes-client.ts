/** Re-exports the parts of the Kubernetes client that we use, so that they can be lazy-loaded and tree-shaken. */
export { ApiException, CoreV1Api, createConfiguration, KubeConfig, ServerConfiguration } from '@kubernetes/client-node'
