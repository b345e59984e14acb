/** The hosts of one cell, in a private network, and what their operator may rely on. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Teardown } from '../../support/etcd.ts'
import { createHosts } from '../../support/hosts.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { Host } from './host.ts'
import type { HostConfig } from './host.ts'
import type { Programs } from './programs.ts'

/** Three nodes, and enough spares for a state, an operation and the audit. */
const HOST_COUNT = 6
/** Resolves to the first three hosts. */
export const GROUP_NAME = 'etcd.example.test'

/** What the operator knows from having run the commands. None of it is read back from Lockkeeper. */
export interface Facts {
  /** The cluster that the operator means to keep. */
  clusterId: string
  /** True if an operation has left another cluster that no notice can stop. */
  mayHaveRival?: boolean
  /** The names of the hosts that should be its members. */
  members: string[]
  /** The keys that it must have. */
  keys: string[]
  /** The number of CAs that have been created. */
  caCount: number
  /** CAs with a lower number are retired. */
  oldestCa: number
  /** The new CA of a rotation that is under way. */
  nextCa?: number | undefined
  /** The tokens that work, and those that were revoked or deleted. */
  tokens: { valid: string[], revoked: string[] }
}

/** A site that is switched off. */
export interface Snapshot {
  readonly directory: string
  readonly facts: Facts
  readonly hosts: ReadonlyArray<{ readonly config: HostConfig, readonly isOn: boolean }>
}

async function copyContents (from: string, to: string): Promise<void> {
  // etcd preallocates its log.
  await promisify(execFile)('cp', ['--archive', '--sparse=always', '--no-target-directory', from, to])
}

export class Site {
  readonly hosts: readonly [Host, Host, Host, ...Host[]]
  /** The real path of the directory that all hosts share. */
  readonly sharedDir: string
  readonly log: (line: string) => void
  facts: Facts = { clusterId: '', members: [], keys: [], caCount: 1, oldestCa: 0, tokens: { valid: [], revoked: [] } }

  private constructor (hosts: readonly Host[], sharedDir: string, log: (line: string) => void) {
    this.hosts = hosts as Site['hosts']
    this.sharedDir = sharedDir
    this.log = log
  }

  /** Creates empty hosts, which are off. */
  static async create (t: Teardown, programs: Programs, log: (line: string) => void): Promise<Site> {
    const sharedDir = await temporaryDirectory(t)
    const networks = await createHosts(t, HOST_COUNT)
    const group = networks.slice(0, 3).map(({ address }) => address)
    for (const network of networks) await network.setHostsEntries({ [GROUP_NAME]: group })
    const hosts = networks.map(network => new Host(network, { programs, sharedDir, log }))
    const site = new Site(hosts, sharedDir, log)
    await site.switchOff()
    t.teardown(async () => site.switchOff())
    return site
  }

  /** The hosts that should be members of the kept cluster, whether or not they are on. */
  get members (): Host[] {
    return this.hosts.filter(({ name }) => this.facts.members.includes(name))
  }

  /** The member on which the operator runs commands for the whole cluster. */
  get node (): Host {
    const node = this.members.find(host => host.isRunning && hasCaKeys(host))
    if (node === undefined) throw new Error('no member with the CA keys is running')
    return node
  }

  /** Boots a host that has never been used. */
  async bootSpare (): Promise<Host> {
    const spare = this.hosts.find(host => !host.isOn && host.config.options === undefined && !hasMember(host))
    if (spare === undefined) throw new Error('there is no spare host left')
    await spare.boot()
    return spare
  }

  async switchOff (hosts: readonly Host[] = this.hosts): Promise<void> {
    await Promise.all(hosts.map(async host => host.switchOff()))
  }

  /** Switches the site off, and copies it into a directory. */
  async save (directory: string): Promise<Snapshot> {
    const hosts = this.hosts.map(({ config, isOn }) => ({ config, isOn }))
    await Promise.all(this.hosts.map(async ({ service }) => service?.stop('SIGTERM')))
    await this.switchOff()
    await copyContents(this.sharedDir, join(directory, 'shared'))
    for (const { name, network } of this.hosts) await copyContents(network.varLibDir, join(directory, name))
    return { directory, facts: this.facts, hosts }
  }

  /** Makes an empty site a copy of another, and boots the hosts that were on. */
  async load (snapshot: Snapshot): Promise<void> {
    const { directory, facts, hosts } = structuredClone(snapshot)
    this.facts = facts
    await copyContents(join(directory, 'shared'), this.sharedDir)
    for (const { name, network } of this.hosts) await copyContents(join(directory, name), network.varLibDir)
    await Promise.all(this.hosts.map(async (host, index) => {
      const { config, isOn } = hosts[index]!
      host.config = config
      if (isOn) await host.boot()
    }))
  }
}

export function hasCaKeys (host: Host): boolean {
  return existsSync(host.locate('pki/ca.key'))
}

export function hasMember (host: Host): boolean {
  return existsSync(host.locate('member.json'))
}

/** Reads the cluster ID of a host's member from its disk. */
export async function readClusterId (host: Host): Promise<string> {
  const { clusterId } = JSON.parse(await readFile(host.locate('member.json'), 'utf8')) as { clusterId: string }
  return clusterId
}
