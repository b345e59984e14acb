/** The identity of a pod of the Helm chart. It is in the environment, which commands under `kubectl exec` share. */
import { hostname } from 'node:os'
import { formatUrl, hostOrUrl, isInDomain } from '../../lib/net.ts'

export const RECOVERY_HINT = 'If you have lowered `replicas`, raise it again. ' +
  'If most volumes are lost, see "Recover from lost quorum" in deploy/helm/docs/guide.md'

export interface Pod {
  readonly name: string
  readonly uid: string
  readonly namespace: string
  /** Also the name of the client Service, and the prefix of the chart's other objects. */
  readonly statefulSet: string
  /** Selects the StatefulSet's pods and volumes by their labels, in kubectl's syntax. */
  readonly selector: string
  /** The DNS name of the headless Service. */
  readonly peerDomain: string
  /** The chart's `bootstrap` value. If false, the pods only ever join or restore. */
  readonly mayBootstrap: boolean
  /** The file with the password of etcd's root user, if the chart enables passwords. */
  readonly passwordFile: string | undefined
  /** The chart's `plainHttp` value. If true, the client port also accepts connections without TLS. */
  readonly servesPlainHttp: boolean
}

/** Returns the pod in which this process runs, if any. */
export function findPod (env = process.env): Pod | undefined {
  const statefulSet = env['LOCKKEEPER_POD_STATEFUL_SET']
  if (statefulSet === undefined) return undefined
  return {
    name: hostname(),
    uid: env['LOCKKEEPER_POD_UID'] ?? '',
    namespace: env['LOCKKEEPER_POD_NAMESPACE'] ?? '',
    statefulSet,
    selector: env['LOCKKEEPER_POD_SELECTOR'] ?? '',
    peerDomain: env['LOCKKEEPER_POD_PEER_DOMAIN'] ?? '',
    mayBootstrap: env['LOCKKEEPER_POD_BOOTSTRAP'] === 'true',
    passwordFile: env['LOCKKEEPER_POD_PASSWORD_FILE'],
    servesPlainHttp: env['LOCKKEEPER_POD_PLAIN_HTTP'] === 'true'
  }
}

/** Returns the names of the pods of a StatefulSet with this many replicas. */
export function listPodNames ({ statefulSet }: Pod, replicas: number): string[] {
  return Array.from({ length: replicas }, (_, ordinal) => `${statefulSet}-${ordinal}`)
}

/** Returns the ordinal in a name such as `etcd-2`, or undefined if the name has another prefix. */
export function parseOrdinal (name: string, prefix: string): number | undefined {
  const suffix = name.startsWith(`${prefix}-`) ? name.slice(prefix.length + 1) : ''
  return /^\d{1,4}$/.test(suffix) ? Number(suffix) : undefined
}

/** Reports whether the StatefulSet was scaled below a pod. Zero replicas only stop the cluster. */
export function isSurplus ({ statefulSet }: Pod, name: string, replicas: number): boolean {
  return replicas > 0 && (parseOrdinal(name, statefulSet) ?? 0) >= replicas
}

/** Returns the URL of a port of this pod, or of the named one. It follows the pod to a new IP address. */
export function podUrl (pod: Pod, port: number, name = pod.name): string {
  return formatUrl('https', `${name}.${pod.peerDomain}`, port)
}

/** Returns the name of the pod to which a URL leads, or its host if that is not a pod of this StatefulSet. */
export function toPodName ({ peerDomain }: Pod, url: string): string {
  return hostOrUrl(url).replace(`.${peerDomain}`, '')
}

/** Reports whether a peer URL is not that of a pod of the release with this DNS domain. */
export function isOutsideRelease (peerDomain: string, peerUrl: string): boolean {
  return !isInDomain(peerDomain, peerUrl)
}

/** Returns the names under which clients reach the client Service. */
export function listServiceNames ({ statefulSet, peerDomain }: Pod): string[] {
  const [, namespace = '', ...rest] = peerDomain.split('.')
  const labels = [statefulSet, namespace, ...rest]
  return [1, 2, 3, labels.length].map(count => labels.slice(0, count).join('.'))
}

/** Formats a kubectl command for the pod's namespace. */
export function formatKubectl ({ namespace }: Pod, args: string): string {
  return `\`kubectl --namespace ${namespace} ${args}\``
}

/** Formats the command that deletes the StatefulSet's volumes, and none of a parent chart. */
export function formatDeleteVolumes (pod: Pod): string {
  return formatKubectl(pod, `delete pvc --selector ${pod.selector}`)
}

/** Formats the command that gives the pod an empty volume, with which it joins as a new member. */
export function formatReplacePod (pod: Pod): string {
  return formatKubectl(pod, `delete pvc/data-${pod.name} pod/${pod.name}`)
}
