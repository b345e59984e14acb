/** Runs the cluster in docker-compose.yml. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { connect, requireJoinToken, sendTo } from './deployment.ts'
import type { Deployment, DeploymentOptions } from './deployment.ts'
import type { Teardown } from './etcd.ts'
import { createRawClient } from './raw-client.ts'

export const BALANCER_URL = 'https://127.0.0.1:9443'
const SERVERS = ['lockkeeper1', 'lockkeeper2']

export async function docker (args: readonly string[], env: Readonly<Record<string, string>> = {}): Promise<string> {
  const options = { env: { ...process.env, ...env }, maxBuffer: 64 * 1024 * 1024 }
  return (await promisify(execFile)('docker', args, options)).stdout.trim()
}

export async function compose (args: readonly string[], env?: Readonly<Record<string, string>>): Promise<string> {
  return docker(['compose', '--profile=join', ...args], env)
}

export async function execInService (service: string, ...command: readonly string[]): Promise<string> {
  return compose(['exec', '--no-TTY', service, ...command])
}

/** Starts the cluster, and removes it at teardown. All requests go through its load balancer. */
export async function startCompose (t: Teardown, { maxMembers }: DeploymentOptions): Promise<Deployment> {
  t.teardown(async () => compose(['down', '--volumes', '--timeout=2']))
  await docker(['compose', 'up', '--detach', '--build', '--wait'])
  await execInService('lockkeeper1', 'lockkeeper', 'settings', 'set', `max-members=${maxMembers}`)
  const { ca, bearer } = requireJoinToken(await execInService('lockkeeper1', 'lockkeeper', 'token', 'create'))
  const format = '{{.Image}}{{range .NetworkSettings.Networks}} {{.NetworkID}} {{.IPAddress}}{{end}}'
  const firstVoter = await docker(['inspect', `--format=${format}`, await compose(['ps', '--quiet', 'etcd1'])])
  const [image = '', network = '', address = ''] = firstVoter.split(' ')
  return {
    etcd: createRawClient(t, `http://${address}:2379`),
    token: bearer,
    request: async (...args) => sendTo({ server: BALANCER_URL, ca }, ...args),
    requestOnOneConnection: connect(t, { server: BALANCER_URL, ca }),
    createController: async node => ({ node, peerAddress: `http://${node}:2380` }),
    async startEtcd ({ node, peerAddress }, initialCluster) {
      const container = await docker([
        'run', '--detach', '--restart=on-failure', `--network=${network}`, `--network-alias=${node}`, image,
        'etcd', `--name=${node}`, `--initial-cluster=${initialCluster.join(',')}`, '--initial-cluster-state=existing',
        '--listen-peer-urls=http://0.0.0.0:2380', `--initial-advertise-peer-urls=${peerAddress}`,
        '--listen-client-urls=http://0.0.0.0:2379', `--advertise-client-urls=http://${node}:2379`
      ])
      t.teardown(async () => docker(['rm', '--force', container]))
    },
    killVoter: async ordinal => compose(['kill', `etcd${ordinal}`]),
    restartVoters: async () => compose(['start', 'etcd2', 'etcd3']),
    killServers: async () => compose(['kill', ...SERVERS]),
    restartServers: async () => compose(['start', ...SERVERS])
  }
}
