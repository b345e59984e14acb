/** The Kubernetes objects of a release. deploy/helm/lockkeeper/templates/rbac.yaml grants exactly these calls. */
/* oxlint-disable typescript/no-unsafe-class-instance-assignment -- The client's models have no methods. */
import type { V1PersistentVolumeClaimSpec, V1Pod } from '@kubernetes/client-node'
import { errorMessage } from '../../lib/errors.ts'
import { connectKubernetes, decodeSecretData } from '../../lib/kubernetes.ts'
import type { KubernetesCall } from '../../lib/kubernetes.ts'
import { parseClaim } from './claim.ts'
import type { Claim, IdlePod } from './claim.ts'
import { PodError } from './errors.ts'
import { formatKubectl, listPodNames, parseOrdinal } from './pod.ts'
import type { Pod } from './pod.ts'
import type { PodState, Rollout } from './rollout-rules.ts'
import { listIdlePods } from './rules.ts'

const CLAIM_KEY = 'claim.json'
const CONTAINER_NAME = 'etcd'
const REVISION_LABEL = 'controller-revision-hash'
const NOT_FOUND = 404
const CONFLICT = 409

/** The suffixes of the Secrets that the chart creates empty, and that the pods fill. */
export type SecretName = 'join' | 'client' | 'password-client' | 'metrics'

/** An object as it was read. */
export interface Versioned<Value> {
  readonly value: Value
  /** Replaces the value. Returns false if the object has changed since it was read. */
  readonly write: (value: NonNullable<Value>) => Promise<boolean>
}

/** A PersistentVolumeClaim of the StatefulSet. */
interface VolumeClaim {
  readonly name: string
  readonly uid: string
  readonly ordinal: number
  readonly mayHaveData: boolean
}

/** Each method rejects with the code `KubernetesUnavailable` if its outcome is unknown. */
export class ReleaseObjects {
  readonly #pod: Pod
  readonly #call: KubernetesCall

  constructor (pod: Pod, call = connectKubernetes()) {
    this.#pod = pod
    this.#call = async (run, ignoredStatus) => call(run, ignoredStatus).catch((cause: unknown) => {
      throw new PodError('KubernetesUnavailable', `cannot use the Kubernetes API: ${errorMessage(cause)}`,
        { cause, hint: 'Check that this pod can reach it, and that the chart\'s Role and Secrets exist' })
    })
  }

  /** Reads the claim, whose value is undefined if it does not exist. */
  async readClaim (): Promise<Versioned<Claim | undefined>> {
    const { namespace, statefulSet } = this.#pod
    const name = `${statefulSet}-claim`
    const stored = await this.#call(async core => core.readNamespacedConfigMap({ namespace, name }), NOT_FOUND)
    const value = stored && parseClaim(stored.data?.[CLAIM_KEY] ?? '')
    if (stored !== undefined && value === undefined) {
      throw new PodError('ClaimMalformed', `the ConfigMap ${name} is malformed`,
        { hint: `Run ${this.formatDeleteClaim()}; the members then recreate it` })
    }
    const write = async (claim: Claim): Promise<boolean> => {
      // The current volumes own the claim, so it outlives the release exactly as long as they do.
      const ownerReferences = (await this.listVolumes())
        .map(({ name, uid }) => ({ apiVersion: 'v1', kind: 'PersistentVolumeClaim', name, uid }))
      // oxlint-disable-next-line typescript/no-misused-spread -- As above.
      const metadata = { ...stored?.metadata, name, ownerReferences }
      const body = { metadata, data: { [CLAIM_KEY]: JSON.stringify(claim) } }
      const written = await this.#call(async core => stored === undefined
        ? core.createNamespacedConfigMap({ namespace, body })
        : core.replaceNamespacedConfigMap({ namespace, name, body }), CONFLICT)
      return written !== undefined
    }
    return { value, write }
  }

  formatDeleteClaim (): string {
    return formatKubectl(this.#pod, `delete configmap ${this.#pod.statefulSet}-claim`)
  }

  async readSecret (suffix: SecretName): Promise<Versioned<Readonly<Record<string, string>>>> {
    const { namespace, statefulSet } = this.#pod
    const name = `${statefulSet}-${suffix}`
    const stored = await this.#call(async core => core.readNamespacedSecret({ namespace, name }))
    const write = async (stringData: Readonly<Record<string, string>>): Promise<boolean> => {
      const body = { metadata: stored?.metadata ?? {}, stringData }
      const written = await this.#call(async core => core.replaceNamespacedSecret({ namespace, name, body }), CONFLICT)
      return written !== undefined
    }
    return { value: decodeSecretData(stored?.data), write }
  }

  /** Returns the numbers of desired and of ready pods. A pod is ready only with quorum. */
  async countPods (): Promise<{ readonly replicas: number, readonly ready: number }> {
    const request = { namespace: this.#pod.namespace, name: this.#pod.statefulSet }
    const stored = await this.#call(async (_, apps) => apps.readNamespacedStatefulSet(request), NOT_FOUND)
    return { replicas: stored?.spec?.replicas ?? 0, ready: stored?.status?.readyReplicas ?? 0 }
  }

  /** Reads the state of the StatefulSet's rollout. Returns undefined if it is gone, or is being deleted. */
  async readRollout (): Promise<Rollout | undefined> {
    const request = { namespace: this.#pod.namespace, name: this.#pod.statefulSet }
    const stored = await this.#call(async (_, apps) => apps.readNamespacedStatefulSet(request), NOT_FOUND)
    if (stored === undefined || stored.metadata?.deletionTimestamp !== undefined) return undefined
    const { metadata, spec, status } = stored
    const isRolling = spec?.updateStrategy?.type !== 'OnDelete'
    return {
      replicas: spec?.replicas ?? 0,
      isObserved: status?.observedGeneration === metadata?.generation,
      isComplete: status?.updatedReplicas === status?.replicas,
      revision: isRolling ? status?.updateRevision : undefined,
      partition: spec?.updateStrategy?.rollingUpdate?.partition ?? 0
    }
  }

  /** Kubernetes deletes the pods of a namespace before its StatefulSets. */
  async isNamespaceTerminating (): Promise<boolean> {
    const stored = await this.#call(async core => core.readNamespace({ name: this.#pod.namespace }))
    return stored?.metadata?.deletionTimestamp !== undefined
  }

  /** Reads the pods of a StatefulSet with this many replicas, and omits those that do not exist. */
  async readPods (replicas: number): Promise<PodState[]> {
    const pods = await Promise.all(listPodNames(this.#pod, replicas).map(async (name, ordinal) => {
      const stored = await this.readPod(name)
      return stored === undefined ? [] : [toPodState(stored, name, ordinal)]
    }))
    return pods.flat()
  }

  /** Returns undefined if the pod does not exist. */
  async readPod (name: string): Promise<V1Pod | undefined> {
    return this.#call(async core => core.readNamespacedPod({ namespace: this.#pod.namespace, name }), NOT_FOUND)
  }

  /** Deletes a pod, unless it has changed or been replaced since it was read. Returns false in that case. */
  async deletePod ({ name, uid, resourceVersion }: PodState): Promise<boolean> {
    const request = { namespace: this.#pod.namespace, name, body: { preconditions: { uid, resourceVersion } } }
    return await this.#call(async core => core.deleteNamespacedPod(request), CONFLICT) !== undefined
  }

  /** Returns the statements in the claim that have not lapsed. */
  async listIdlePods (claim: Claim | undefined): Promise<IdlePod[]> {
    const { statefulSet } = this.#pod
    const names = (claim?.idlePods ?? []).map(({ name }) => name)
    const podUids = new Map<string, string>()
    await Promise.all(names.filter(name => parseOrdinal(name, statefulSet) !== undefined).map(async name => {
      const stored = await this.readPod(name)
      if (stored?.metadata?.uid !== undefined) podUids.set(name, stored.metadata.uid)
    }))
    return listIdlePods(claim, podUids)
  }

  /** Lists the PersistentVolumeClaims of the StatefulSet, including those of pods that it no longer has. */
  async listVolumes (): Promise<VolumeClaim[]> {
    const { namespace, statefulSet } = this.#pod
    const list = await this.#call(async core => core.listNamespacedPersistentVolumeClaim({ namespace }))
    return (list?.items ?? []).flatMap(({ metadata: { name = '', uid = '' } = {}, spec = {} }) => {
      const ordinal = parseOrdinal(name, `data-${statefulSet}`)
      return ordinal === undefined ? [] : { name, uid, ordinal, mayHaveData: mayHaveData(spec) }
    })
  }

  /** Creates an Event for this pod, which `kubectl describe` and `kubectl events` show. */
  async createWarning (reason: string, message: string): Promise<void> {
    const { namespace, name, uid } = this.#pod
    const now = new Date()
    const body = {
      metadata: { generateName: `${name}.` },
      involvedObject: { apiVersion: 'v1', kind: 'Pod', namespace, name, uid },
      source: { component: 'lockkeeper' },
      type: 'Warning', reason, message, firstTimestamp: now, lastTimestamp: now
    }
    await this.#call(async core => core.createNamespacedEvent({ namespace, body }))
  }
}

/** Binding sets `volumeName`. A claim that was never bound gets an empty volume, unless it asks for existing data. */
function mayHaveData ({ volumeName, dataSource, dataSourceRef, selector }: V1PersistentVolumeClaimSpec): boolean {
  return Boolean(volumeName) || [dataSource, dataSourceRef, selector].some(source => source !== undefined)
}

function toPodState ({ metadata, status }: V1Pod, name: string, ordinal: number): PodState {
  const container = status?.containerStatuses?.find(container => container.name === CONTAINER_NAME)
  const gracePeriodSeconds = metadata?.deletionGracePeriodSeconds
  return {
    name,
    ordinal,
    uid: metadata?.uid ?? '',
    resourceVersion: metadata?.resourceVersion ?? '',
    revision: metadata?.labels?.[REVISION_LABEL],
    isRunning: container?.state?.running !== undefined,
    hasRun: Boolean(container?.containerID ?? container?.lastState?.terminated),
    isReady: container?.ready === true,
    gracePeriodMs: gracePeriodSeconds === undefined ? undefined : gracePeriodSeconds * 1_000
  }
}
