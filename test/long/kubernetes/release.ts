/**
 * An etcd StatefulSet in its own namespace, with a client on every pod. Requires kubectl, helm, Go, and a cluster with
 * a default storage class that can run the images KUBERNETES_IMAGE (default: the chart's) and KUBERNETES_BUSYBOX.
 * The rolling upgrade starts from KUBERNETES_OLD_IMAGE, if it is set.
 */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { errorMessage } from '../../../src/lib/errors.ts'
import { VERSION } from '../../../src/lib/version.ts'
import { parseClaim } from '../../../src/platforms/kubernetes/claim.ts'
import type { Claim } from '../../../src/platforms/kubernetes/claim.ts'
import { findMembers } from '../../tools/soak/history.ts'
import type { Operation } from '../../tools/soak/history.ts'
import { checkPendingMembers, checkRevisions } from '../../tools/soak/rules.ts'
import { checkLinearizability, startClient, WORKLOAD } from '../../tools/soak/workload.ts'
import type { Teardown } from '../../support/etcd.ts'
import { REPO_ROOT } from '../../support/executable.ts'
import { until } from '../../support/until.ts'

export const CHART = join(REPO_ROOT, 'deploy/helm/lockkeeper')
export const IMAGE = process.env['KUBERNETES_IMAGE'] ?? `lockkeeper:${VERSION}`
export const OLD_IMAGE = process.env['KUBERNETES_OLD_IMAGE'] ?? IMAGE
export const BUSYBOX = process.env['KUBERNETES_BUSYBOX'] ?? 'busybox:1'
/** Reserved for documentation (RFC 5737), so it never responds. */
export const BLACK_HOLE = '192.0.2.1'
export const RESTRICTED_CONTAINER = { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } }
export const ON_DELETE = { type: 'OnDelete', rollingUpdate: null }
export const UNSCHEDULABLE = { nodeSelector: { 'kubernetes.io/hostname': 'missing' } }
export const NO_API =
  { containers: [{ name: 'etcd', env: [{ name: 'KUBERNETES_SERVICE_HOST', value: BLACK_HOLE }] }] }
const MAX_REPLICAS = 5
const POLL_INTERVAL_MS = 2_000
/** How long a cluster may take to become whole. The chart and the baseline get the same time. */
export const RECOVERY_TIMEOUT_MS = 240_000
/** Matches the reasons of pods that the Kubernetes cluster cannot run, whatever etcd would do. */
const CANNOT_RUN = /Unschedulable|ErrImage|ImagePullBackOff|InvalidImageName/

/** The cluster did not become whole in time, although the test was able to observe it. */
export class NotWholeError extends Error {
  override readonly name = 'NotWholeError'
}

export type Values = Readonly<Record<string, string | number | boolean>>

interface ApplyOptions {
  readonly replicas?: number
  readonly image?: string
  /** An etcd flag, which forces a rollout even if the image is the same. */
  readonly snapshotCount?: number
}

/** Runs a program, and returns its stdout. */
export async function run (program: string, args: readonly string[], input?: string | Buffer): Promise<Buffer> {
  const running = promisify(execFile)(program, args, { encoding: 'buffer', maxBuffer: 1e9 })
  running.child.stdin?.on('error', () => {}).end(input)
  return running.then(({ stdout }) => stdout, (error: unknown) => {
    throw new Error(errorMessage(error) + String((error as { stdout?: Buffer }).stdout ?? ''))
  })
}

export abstract class Release {
  readonly namespace: string
  readonly peerDomain: string
  readonly operations: Operation[] = []
  /** The node for the clients' pod. By default, the scheduler chooses. */
  clientNode: string | undefined

  constructor (namespace = `lockkeeper-${randomBytes(3).toString('hex')}`) {
    this.namespace = namespace
    this.peerDomain = `etcd-peers.${namespace}.svc.cluster.local`
  }

  /** Installs or upgrades the release. */
  abstract apply (options?: ApplyOptions): Promise<void>
  /** Keeps the volumes. */
  abstract uninstall (): Promise<void>
  protected abstract readonly isSecure: boolean

  /** Runs kubectl in the namespace. The first argument is split at spaces. */
  async kubectl (command: string, args: readonly string[] = [], input?: string | Buffer): Promise<string> {
    return String(await run('kubectl', [`--namespace=${this.namespace}`, ...command.split(' '), ...args], input))
  }

  async createNamespace (t: Teardown): Promise<void> {
    await this.kubectl(`create namespace ${this.namespace}`)
    t.teardown(async () => this.kubectl(`delete namespace ${this.namespace} --wait=false --ignore-not-found`))
    if (!this.isSecure) return
    await this.kubectl(`label namespace ${this.namespace} pod-security.kubernetes.io/enforce=restricted`)
  }

  /** Starts a pod with the label `role=client`, and waits until it is ready. Each Secret is mounted at `/NAME`. */
  async startPod (name: string, secrets: readonly string[], container: object): Promise<void> {
    const volumeMounts = ['tmp', ...secrets].map(volume => ({ name: volume, mountPath: `/${volume}` }))
    const volumes = secrets.map(secretName => ({ name: secretName, secret: { secretName } }))
    const spec = {
      terminationGracePeriodSeconds: 0,
      enableServiceLinks: false,
      securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: 'RuntimeDefault' } },
      containers: [{ name, securityContext: RESTRICTED_CONTAINER, volumeMounts, ...container }],
      volumes: [{ name: 'tmp', emptyDir: {} }, ...volumes]
    }
    const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name, labels: { role: 'client' } }, spec }
    await this.kubectl('create --filename=-', [], JSON.stringify(pod))
    await this.kubectl(`wait pod/${name} --for=condition=Ready --timeout=3m`)
  }

  /** Starts the soak test's clients in a pod. They use the client Secret, as it is at that time. */
  async startClients (t: Teardown): Promise<void> {
    const items = [['ca.crt', 'ca.crt'], ['tls.crt', 'client.crt'], ['tls.key', 'client.key']]
      .map(([key, path]) => ({ key, path }))
    const spec = {
      nodeName: this.clientNode,
      terminationGracePeriodSeconds: 0,
      securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: 'RuntimeDefault' } },
      containers: [{
        name: 'client', image: BUSYBOX, command: ['sleep', 'inf'], securityContext: RESTRICTED_CONTAINER,
        volumeMounts: [{ name: 'scratch', mountPath: '/scratch' }, { name: 'secret', mountPath: '/secret' }]
      }],
      volumes: [
        { name: 'scratch', emptyDir: {} },
        { name: 'secret', secret: { secretName: 'etcd-client', items, optional: !this.isSecure } }
      ]
    }
    const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'client' }, spec }
    await this.kubectl('create --filename=-', [], JSON.stringify(pod))
    await this.kubectl('wait pod/client --for=condition=Ready --timeout=3m')
    const install = 'cat > /scratch/workload && chmod +x /scratch/workload && cp -rL /secret /scratch/certs'
    await this.kubectl('exec --stdin client -- sh -c', [install], await readFile(WORKLOAD))
    const command = `kubectl --namespace=${this.namespace} exec --stdin client -- /scratch/workload`.split(' ')
    const certDir = this.isSecure ? '/scratch/certs' : ''
    for (const name of listPods(MAX_REPLICAS)) {
      const options = { name, endpoint: `${name}.${this.peerDomain}:2379`, certDir }
      t.teardown(startClient({ ...options, command }, this.operations))
    }
  }

  /**
   * Waits until the pods are ready, accept writes and are the only members, all voters. Returns their cluster's ID.
   * @throws NotWholeError if they do not. Any other error is one of the test itself.
   */
  async waitUntilWhole (replicas = 3): Promise<string> {
    const pods = listPods(replicas)
    const startMs = performance.now()
    try {
      await this.kubectl(`rollout status statefulset/etcd --timeout=${RECOVERY_TIMEOUT_MS}ms`)
      const firstIndex = this.operations.length
      return await until(`${pods.join(', ')} are the voters, and accept writes`,
        () => this.#requireWhole(pods, firstIndex), RECOVERY_TIMEOUT_MS)
    } catch (error) {
      const hasTimedOut = performance.now() - startMs >= RECOVERY_TIMEOUT_MS
      if (!hasTimedOut) throw error
      await this.#requireWorkingTestbed(pods)
      throw new NotWholeError(errorMessage(error), { cause: error })
    }
  }

  /** Returns the cluster's ID if the calls from `firstIndex` on show that it is whole, or else throws. */
  #requireWhole (pods: readonly string[], firstIndex: number): string {
    const writes = this.operations.slice(firstIndex).filter(({ kind }) => kind === 'put')
    const latest = pods.map(pod => writes.findLast(({ client }) => client === pod))
    const [clusterId, ...others] = new Set(latest.map(write => write?.clusterId))
    if (clusterId === undefined || others.length > 0) throw new Error(`the last writes are ${JSON.stringify(latest)}`)
    const names = findMembers(this.operations, clusterId).map(({ name, isLearner }) => isLearner ? 'learner' : name)
    if (names.sort().join() !== pods.join()) throw new Error(`the members are ${names.join(', ')}`)
    return clusterId
  }

  /** Throws unless the Kubernetes API responds, the pods can be run, and their clients still record calls. */
  async #requireWorkingTestbed (pods: readonly string[]): Promise<void> {
    const reasons = await this.kubectl('get pods --output=jsonpath={..reason}')
    if (CANNOT_RUN.test(reasons)) throw new Error(`Kubernetes cannot run a pod: ${reasons}`)
    const firstIndex = this.operations.length
    await until('every client has made a call', () => {
      const clients = this.operations.slice(firstIndex).map(({ client }) => client)
      return pods.every(pod => clients.includes(pod))
    })
  }

  /** Returns the IDs of all clusters that have served a client. */
  listClusterIds (): string[] {
    return [...new Set(this.operations.flatMap(({ clusterId }) => clusterId ?? []))]
  }

  /** Describes the lost writes and the concurrent joins in the clients' history. */
  checkHistory (): string[] {
    return [checkLinearizability, checkRevisions, checkPendingMembers].flatMap(check => check(this.operations))
  }

  /** Deletes pods together with their volumes. */
  async loseVolumes (...pods: readonly string[]): Promise<void> {
    await this.#deleteAndWait(pods.flatMap(pod => [`pvc/data-${pod}`, `pod/${pod}`]))
  }

  /** Deletes pods, and waits until they are gone or have been replaced. */
  async deletePods (...pods: readonly string[]): Promise<void> {
    await this.#deleteAndWait(pods.map(pod => `pod/${pod}`))
  }

  /** kubectl's own wait can hang if a StatefulSet recreates an object at once. */
  async #deleteAndWait (objects: readonly string[]): Promise<void> {
    const uids = await Promise.all(objects.map(async object => this.readUid(object)))
    await this.kubectl('delete --wait=false', objects)
    await until(`${objects.join(', ')} are deleted`, async () => {
      const remaining = await this.kubectl('get pods,pvc --output=jsonpath={.items[*].metadata.uid}')
      return !uids.some(uid => remaining.includes(uid))
    }, RECOVERY_TIMEOUT_MS)
  }

  /** Returns the part of a pod spec with which it cannot connect to these pods. They can still connect to it. */
  withoutRouteTo (...pods: readonly string[]): object {
    return { hostAliases: [{ ip: BLACK_HOLE, hostnames: pods.map(pod => `${pod}.${this.peerDomain}`) }] }
  }

  /** Returns the UID of an object such as `pod/etcd-0`. */
  async readUid (object: string): Promise<string> {
    return this.kubectl(`get ${object} --output=jsonpath={.metadata.uid}`)
  }

  /** Changes the template of the pods that are created during `action`. */
  async withPodSpec (spec: object, action: () => Promise<unknown>): Promise<void> {
    const original = JSON.parse(await this.kubectl('get statefulset/etcd --output=jsonpath={.spec}')) as
      Record<string, unknown>
    const patch = { spec: { updateStrategy: ON_DELETE, template: { spec } } }
    await this.kubectl('patch statefulset/etcd --patch', [JSON.stringify(patch)])
    await action()
    const undo = ['template', 'updateStrategy']
      .map(key => ({ op: 'replace', path: `/spec/${key}`, value: original[key] }))
    await this.kubectl('patch statefulset/etcd --type=json --patch', [JSON.stringify(undo)])
  }
}

/** Runs etcdctl in a pod, and returns its stdout. */
export async function etcdctl (release: Release, pod: string, args: string): Promise<string> {
  return (await release.kubectl(`exec ${pod} --container=etcd -- etcdctl ${args}`)).trim()
}

export function splitImage (image: string): { repository: string, tag: string } {
  const [, repository = '', tag = ''] = /^(.*):(.*)$/.exec(image) ?? []
  return { repository, tag }
}

export function listPods (replicas: number): string[] {
  return Array.from({ length: replicas }, (_, ordinal) => `etcd-${ordinal}`)
}

export class ChartRelease extends Release {
  protected readonly isSecure = true
  values: Values = {}

  async helm (...args: readonly string[]): Promise<string> {
    return String(await run('helm', [`--namespace=${this.namespace}`, ...args]))
  }

  async apply ({ replicas = 3, image = IMAGE, snapshotCount = 10_000 }: ApplyOptions = {}): Promise<void> {
    const { repository, tag } = splitImage(image)
    const values = {
      // A test changes snapshot-count to cause a rollout. It starts at the default of etcd 3.6.
      'fullnameOverride': 'etcd', replicas, 'etcdFlags.snapshot-count': snapshotCount, 'image.repository': repository,
      // Several releases share a small node.
      'resources.requests.cpu': '10m', ...this.values
    }
    const flags = Object.entries(values).map(([name, value]) => `--set=${name}=${String(value)}`)
    await this.helm('upgrade', '--install', 'etcd', CHART, `--set-string=image.tag=${tag}`, ...flags)
  }

  async uninstall (): Promise<void> {
    await this.helm('uninstall', 'etcd', '--cascade=foreground')
    await this.kubectl('wait --for=delete statefulset/etcd service/etcd service/etcd-peers --timeout=3m')
  }

  /** Runs a `lockkeeper` command in a pod, and returns its stdout. */
  async lockkeeper (pod: string, command: string, input?: Buffer): Promise<Buffer> {
    const exec = [`--namespace=${this.namespace}`, 'exec', '--stdin', '--container=etcd', pod]
    return run('kubectl', [...exec, '--', 'lockkeeper', ...command.split(' ')], input)
  }

  /** Rejects if the claim does not exist. */
  async readClaim (): Promise<Claim | undefined> {
    return parseClaim(await this.kubectl('get configmap/etcd-claim --output=jsonpath={.data.claim\\.json}'))
  }

  /** Waits until the current instances of these pods have stated in the claim that they have no member. */
  async waitUntilIdle (...pods: readonly string[]): Promise<void> {
    for (const pod of pods) {
      await until(`${pod} has stated that it is idle`, async () => {
        const podUid = await this.readUid(`pod/${pod}`)
        return (await this.readClaim())?.idlePods.some(({ uid }) => uid === podUid)
      }, RECOVERY_TIMEOUT_MS)
    }
  }

  /**
   * Waits until the current instance of a pod has logged why it waits, and optionally has an Event for it.
   * @param reason a regular expression
   */
  async waitForReason (pod: string, reason: string, { hasEvent = true } = {}): Promise<void> {
    await until(`${pod} reports ${reason}`, async () => {
      await sleep(POLL_INTERVAL_MS)
      const uid = await this.readUid(`pod/${pod}`)
      const events = await this.kubectl(`get events --field-selector=involvedObject.uid=${uid}`)
      const log = await this.kubectl(`logs ${pod} --container=etcd`)
      const [, logged] = new RegExp(`"event":"pod-waiting","reason":"(${reason})"`).exec(log) ?? []
      return logged !== undefined && (!hasEvent || events.includes(logged))
    }, RECOVERY_TIMEOUT_MS)
  }
}

export class StaticRelease extends Release {
  protected readonly isSecure = false

  async apply ({ replicas = 3, image = IMAGE, snapshotCount = 10_000 }: ApplyOptions = {}): Promise<void> {
    // A release without pods keeps its members, for when it is scaled up again.
    const members = listPods(replicas === 0 ? 3 : replicas)
    const variables: Values = {
      IMAGE: image,
      DOMAIN: this.peerDomain,
      REPLICAS: replicas,
      MEMBERS: members.map(name => `${name}=http://${name}.${this.peerDomain}:2380`).join(),
      SNAPSHOT_COUNT: snapshotCount
    }
    const template = await readFile(join(import.meta.dirname, 'static.yaml'), 'utf8')
    const manifest = template.replace(/\$(\w+)/g, (_, name: string) => String(variables[name]))
    await this.kubectl('apply --filename=-', [], manifest)
  }

  async uninstall (): Promise<void> {
    await this.kubectl('delete statefulset/etcd service/etcd-peers --cascade=foreground')
  }
}

/** Installs three members, starts the clients, and waits until they can write. */
export async function install<R extends Release> (t: Teardown, release: R, options?: ApplyOptions): Promise<R> {
  await release.createNamespace(t)
  await release.apply(options)
  await release.kubectl('rollout status statefulset/etcd --timeout=4m')
  await release.startClients(t)
  await release.waitUntilWhole()
  return release
}
