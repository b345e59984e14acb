/** An in-memory Kubernetes API for one release, and pods that use it. */
import type { AppsV1Api, CoreV1Api, CustomObjectsApi } from '@kubernetes/client-node'
import { pino } from 'pino'
import type { RunFlags } from '../../src/config/options.ts'
import { errorCode, LockkeeperError } from '../../src/lib/errors.ts'
import type { KubernetesCall } from '../../src/lib/kubernetes.ts'
import { serverMemberDir } from '../../src/member/state/discovery.ts'
import type { Claim } from '../../src/platforms/kubernetes/claim.ts'
import type { PodContext, PodDeps } from '../../src/platforms/kubernetes/context.ts'
import { ReleaseObjects } from '../../src/platforms/kubernetes/objects.ts'
import { podPlatform } from '../../src/platforms/kubernetes/platform.ts'
import { prepareStart } from '../../src/platforms/kubernetes/start.ts'
import { describePod } from './pod.ts'
import { createVirtualClock } from './virtual-clock.ts'

interface ConfigMap {
  readonly metadata?: { readonly resourceVersion?: string }
  readonly data?: Record<string, string>
}

interface FakePod {
  readonly revision?: string
  readonly isRunning?: boolean
  /** Set once the pod has been deleted. */
  readonly gracePeriodSeconds?: number
}

export class FakeKubernetes {
  mode: 'working' | 'losing responses' | 'down' | 'denying' = 'working'
  replicas = 2
  readyReplicas = 0
  /** The object whose deletion has begun. */
  terminating: 'namespace' | 'statefulSet' | undefined
  /** The revision of the StatefulSet's template. */
  revision = 'old'
  /** The pods that do not simply run with the revision `old`, by name. */
  readonly pods = new Map<string, FakePod>()
  /** The content of every Secret. */
  secret: Record<string, string> = {}
  /** The specs of the PersistentVolumeClaims, by name. */
  volumes: Record<string, object> = {}
  /** The reasons of the Events so far. */
  readonly events: string[] = []
  /** The cluster that has quorum, and would take any pod. */
  offeredId: string | undefined
  #configMap: ConfigMap | undefined
  #version = 0

  get claim (): Claim | undefined {
    const text = this.#configMap?.data?.['claim.json']
    return text === undefined ? undefined : JSON.parse(text) as Claim
  }

  set claim (claim: Claim | undefined) {
    const metadata = { resourceVersion: String(++this.#version) }
    this.#configMap = claim && { metadata, data: { 'claim.json': JSON.stringify(claim) } }
  }

  readonly #call: KubernetesCall = async run => {
    if (this.mode === 'down') throw new Error('connection refused')
    if (this.mode === 'denying') throw Object.assign(new Error('Unauthorized'), { code: 401 })
    const write = async ({ body }: { body: ConfigMap }): Promise<ConfigMap | undefined> => {
      if (body.metadata?.resourceVersion !== this.#configMap?.metadata?.resourceVersion) return undefined
      this.#configMap = { ...body, metadata: { resourceVersion: String(++this.#version) } }
      if (this.mode === 'losing responses') throw new Error('connection reset')
      return this.#configMap
    }
    const data = Object.fromEntries(Object.entries(this.secret).map(([key, value]) => [key, btoa(value)]))
    const core = {
      readNamespace: async () => ({ metadata: this.#describeDeletion('namespace') }),
      readNamespacedConfigMap: async () => this.#configMap,
      createNamespacedConfigMap: write,
      replaceNamespacedConfigMap: write,
      readNamespacedSecret: async () => ({ data }),
      replaceNamespacedSecret: async ({ body }: { body: { stringData: Record<string, string> } }) => {
        return Object.assign(this.secret, body.stringData)
      },
      readNamespacedPod: async ({ name }: { name: string }) => this.#readPod(name),
      deleteNamespacedPod: async ({ name }: { name: string }) => {
        return this.pods.set(name, { ...this.pods.get(name), gracePeriodSeconds: 1_800 })
      },
      listNamespacedPersistentVolumeClaim: async () => {
        return { items: Object.entries(this.volumes).map(([name, spec]) => ({ metadata: { name }, spec })) }
      },
      createNamespacedEvent: async ({ body }: { body: { reason: string } }) => this.events.push(body.reason)
    }
    const { replicas, readyReplicas } = this
    const status = { replicas, readyReplicas, updateRevision: this.revision }
    const metadata = this.#describeDeletion('statefulSet')
    const apps = { readNamespacedStatefulSet: async () => ({ metadata, spec: { replicas }, status }) }
    return run(core as unknown as CoreV1Api, apps as unknown as AppsV1Api, {} as unknown as CustomObjectsApi)
  }

  #describeDeletion (object: FakeKubernetes['terminating']): object {
    return this.terminating === object ? { deletionTimestamp: new Date(0) } : {}
  }

  #readPod (name: string): object {
    const { revision = 'old', isRunning = true, gracePeriodSeconds } = this.pods.get(name) ?? {}
    const labels = { 'controller-revision-hash': revision }
    const container = isRunning ? { containerID: 'id', state: { running: {} } } : { state: { waiting: {} } }
    return {
      metadata: { uid: describePod(name).uid, labels, deletionGracePeriodSeconds: gracePeriodSeconds },
      status: { containerStatuses: [{ name: 'etcd', ...container }] }
    }
  }

  /** Returns a pod that runs no etcd. Each of its reports becomes an Event at once. */
  createPod (name: string, volumeDir: string, deps: Partial<PodDeps> = {}): PodContext {
    const pod = describePod(name)
    return {
      pod,
      platform: podPlatform(serverMemberDir(volumeDir), pod),
      flags: { etcdFlags: [], listen: { port: 9443 } } as unknown as RunFlags,
      memberDir: serverMemberDir(volumeDir),
      objects: new ReleaseObjects(pod, this.#call),
      deps: {
        clock: createVirtualClock(),
        tryLock: async () => () => undefined,
        isLocked: async () => false,
        runNode: async () => undefined,
        requestOffer: async () => {
          if (this.offeredId === undefined) throw new LockkeeperError('no quorum', { code: 'NoQuorum' })
          return this.offeredId
        },
        hasQuorum: async () => true,
        readVoters: async () => undefined,
        reconcile: async () => true,
        ...deps
      },
      logger: pino({ enabled: false }),
      report: reason => { this.events.push(reason) },
      signal: new AbortController().signal
    }
  }
}

/** Lets the pods take one step each, in order. Returns the kind of each action, or the reason for waiting. */
export async function step (...pods: readonly PodContext[]): Promise<string[]> {
  const outcomes: string[] = []
  for (const pod of pods) {
    const action = await prepareStart(pod).catch((error: unknown) => ({ kind: 'wait', error } as const))
    outcomes.push(action.kind === 'wait' ? errorCode(action.error) : action.kind)
  }
  return outcomes
}
