/** Sets up clusters, and checks through etcd's own client that they have lost nothing. */
import assert from 'node:assert/strict'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import type { Teardown } from '../../support/etcd.ts'
import { bootMachines, copyBinaries, FIND_ETCD } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import type { Random } from '../../tools/soak/random.ts'
import { createToken } from '../restore/helpers.ts'

/** Where a member keeps its credentials. */
interface Pki {
  readonly etcdctlFlags: string
  readonly caKeys: string
}

const STANDALONE_PKI: Pki = {
  etcdctlFlags: '--cacert=/var/lib/etcd/pki/ca.crt --cert=/var/lib/etcd/pki/etcd.crt --key=/var/lib/etcd/pki/etcd.key',
  caKeys: '/var/lib/etcd/pki/ca.key /var/lib/etcd/pki/cluster/ca.key'
}
export const K0S_PKI: Pki = {
  etcdctlFlags: '--cacert=/var/lib/k0s/pki/etcd/ca.crt --cert=/var/lib/k0s/pki/apiserver-etcd-client.crt ' +
    '--key=/var/lib/k0s/pki/apiserver-etcd-client.key',
  caKeys: '/var/lib/k0s/pki/etcd/ca.key /var/lib/k0s/pki/ca.key'
}
const KEY_PREFIX = '/acknowledged/'

export type Trio = [Machine, Machine, Machine]

/** Boots machines that have the programs, and nothing installed. They alternate between the file systems. */
export async function bootHosts (t: Teardown, random: Random, count: number): Promise<Machine[]> {
  const machines = await bootMachines(t, count, undefined, { hasDataDisk: random.oneIn(2) })
  for (const machine of machines) await copyPrograms(machine)
  return machines
}

/** Replaces the machine's disks with those of a new host. */
export async function reimage (machine: Machine): Promise<void> {
  await machine.wipe()
  await machine.boot()
  await copyPrograms(machine)
}

/** Copies Lockkeeper, etcd and its tools to a machine. */
export async function copyPrograms (machine: Machine): Promise<void> {
  await copyBinaries(machine)
  await machine.copy(await buildEtcdTools(), '/usr/bin/etcdctl')
  await machine.mustRun('ln /usr/bin/etcdctl /usr/bin/etcdutl && sync /usr/bin')
}

/** Installs a standalone cluster, and returns its ledger. */
export async function installCluster ([first, ...others]: Trio, initOptions = ''): Promise<Ledger> {
  await first.mustRun(`./lockkeeper install member --init ${initOptions}`)
  const token = await createToken(first)
  await Promise.all(others.map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
  const ledger = new Ledger()
  await ledger.audit(first)
  return ledger
}

/** Waits until every service has started or failed. An etcd that runs may still be waiting for its peers. */
export async function waitForServices (machine: Machine): Promise<void> {
  await until(`the services of ${machine.name} have started`, async () =>
    machine.check(`test -z "$(systemctl list-jobs --no-legend)" || ${FIND_ETCD}`))
}

/** Returns the cluster ID that a machine's etcd has logged, if it has started at boot. That needs no quorum. */
export async function findRunningCluster (machine: Machine): Promise<string | undefined> {
  await waitForServices(machine)
  const output = await until(`etcd on ${machine.name} has loaded its data or is stopped`, async () => machine.mustRun(`
    ${FIND_ETCD} || exit 0
    invocation=$(systemctl show --value --property=InvocationID etcd)
    journalctl --all --output=cat _SYSTEMD_INVOCATION_ID=$invocation | grep -m 1 '"cluster-id"'`))
  return /"cluster-id":"(\w+)"/.exec(output)?.[1]
}

export async function waitForJoinApi (machine: Machine): Promise<void> {
  await until(`the join API of ${machine.name} is ready`, async () =>
    machine.mustRun('curl --silent --fail --insecure https://127.0.0.1:9443/readyz'))
}

/** Lists the units, the configuration and the programs of Lockkeeper. */
export async function listInstalledFiles (machine: Machine): Promise<string> {
  return machine.mustRun('find /etc /usr/local/bin ! -type d \\( -path "*lockkeeper*" -o -name "etcd.service*" \\)')
}

/** What a cluster must never lose: its ID, its CA keys and the keys that it has acknowledged. */
export class Ledger {
  readonly #pki: Pki
  #clusterId: string | undefined
  #caKeys: string | undefined
  #keys: string[] = []

  /** The first audit sets the cluster ID and the CA keys. */
  constructor (pki = STANDALONE_PKI) {
    this.#pki = pki
  }

  /** Returns the ledger for a cluster that is restored from this one's present data, and so gets a new ID. */
  fork (): Ledger {
    const fork = new Ledger(this.#pki)
    fork.#caKeys = this.#caKeys
    fork.#keys = [...this.#keys]
    return fork
  }

  /** Waits until the machine serves clients, checks that nothing is lost there, and writes one more key. */
  async audit (machine: Machine): Promise<void> {
    const output = await this.#request(machine, `get --prefix ${KEY_PREFIX} --write-out=fields`)
    const clusterId = parseClusterId(output)
    assert.equal(clusterId, this.#clusterId ??= clusterId, `${machine.name} serves a second cluster`)
    assert.deepEqual(this.#keys.filter(key => !output.includes(`"${key}"`)), [], `${machine.name} has lost keys`)
    const caKeys = await machine.mustRun(`sha256sum ${this.#pki.caKeys}`)
    assert.equal(caKeys, this.#caKeys ??= caKeys, `${machine.name} has other CA keys`)

    const key = `${KEY_PREFIX}${this.#keys.length}`
    await this.#request(machine, `put ${key} ''`)
    this.#keys.push(key)
  }

  /** Audits every member, and checks that they are all voters with a join API, and that there are no others. */
  async auditMembers (members: readonly Machine[]): Promise<void> {
    for (const member of members) await this.audit(member)
    if (this.#pki === STANDALONE_PKI) await Promise.all(members.map(waitForJoinApi))
    const output = await this.#request(members[0]!, 'member list --write-out=json')
    const list = JSON.parse(output) as { members: Array<{ name?: string, isLearner?: true }> }
    const names = list.members.map(({ name, isLearner }) => isLearner === true ? `${name} (learner)` : name)
    assert.deepEqual(names.sort(), members.map(({ name }) => name).sort())
  }

  /** Audits a member that has kept its power, and checks that the machine that has booted runs no other cluster. */
  async auditSurvivor (survivor: Machine, booted: Machine): Promise<void> {
    await this.audit(survivor)
    const clusterId = await findRunningCluster(booted)
    if (clusterId !== undefined) assert.equal(clusterId, this.#clusterId, `${booted.name} runs a second cluster`)
  }

  /** In hexadecimal. Undefined until the first audit. */
  get clusterId (): string | undefined {
    return this.#clusterId
  }

  async #request (machine: Machine, args: string): Promise<string> {
    return until(`${machine.name} serves clients`, async () => machine.mustRun(this.#etcdctl(args)))
  }

  #etcdctl (args: string): string {
    return `etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=1s ${this.#pki.etcdctlFlags} ${args}`
  }
}

function parseClusterId (fields: string): string {
  const [, decimal] = /"ClusterID" : (\d+)/.exec(fields) ?? assert.fail(`no cluster ID in ${fields}`)
  return BigInt(decimal!).toString(16)
}
