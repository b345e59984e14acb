/** A host whose member was removed, and that still has its files. It uses them with Lockkeeper, etcdctl and curl. */
import { readFile } from 'node:fs/promises'
import { generateMemberSecret } from '../../../src/api/tokens/member-secret.ts'
import { hashSecret } from '../../../src/api/tokens/token.ts'
import { memberIdFromHex } from '../../../src/lib/etcd.ts'
import { signNotice, signOrder } from '../../../src/member/fencing/notice.ts'
import { createCsr } from '../../../src/pki/certificates.ts'
import type { Machine } from '../../support/machines.ts'
import { FatalError, until } from '../../support/until.ts'

/** Where the host keeps a copy of its member's keys. */
const PKI = '/root/pki'
/** curl's exit codes for a failed connection or handshake. The request was not sent, so a retry hides no grant. */
const CONNECTION_ERRORS = new Set([7, 35])

export const ALL_ACCESS = [
  'member certificate', 'client certificate', 'peer port', 'CA keys', 'admin token', 'viewer token', 'member secret',
  'fence order'
] as const

export type Access = typeof ALL_ACCESS[number]

interface MemberJson {
  readonly memberId: string
  readonly clusterId: string
  readonly node: string
  readonly peerUrl: string
}

export class RemovedHost {
  readonly #host: Machine
  readonly #bearers = new Map<string, string>()
  readonly #secret = generateMemberSecret()
  /** The member as which the host poses. */
  readonly #victim: MemberJson

  private constructor (host: Machine, victim: MemberJson) {
    this.#host = host
    this.#victim = victim
  }

  /** Has a member keep its keys, issue itself a certificate, and stop. */
  static async prepare (host: Machine, victim: Machine): Promise<RemovedHost> {
    await host.mustRun(`lockkeeper cert issue kept --out kept && lockkeeper cert forget kept &&
      cp -a /var/lib/etcd/pki ${PKI} && systemctl stop lockkeeper lockkeeper-sync etcd`)
    return new RemovedHost(host, JSON.parse(await victim.mustRun('cat /var/lib/etcd/member.json')) as MemberJson)
  }

  /** Writes tokens to etcd, one of them sealed with the old key, and a member secret of its own choice. */
  async plant (through: Machine): Promise<void> {
    const pki = '/var/lib/etcd/pki'
    const access = `--etcd-endpoints https://${through.address}:2379 --etcd-ca ${pki}/ca.crt ` +
      `--etcd-cert ${pki}/etcd.crt --etcd-key ${pki}/etcd.key`
    for (const [role, options] of [['controller', '--with-ca-keys'], ['admin', ''], ['viewer', '']] as const) {
      const create = `lockkeeper token create --role ${role} ${options} --ttl 0 --format bearer ${access}`
      this.#bearers.set(role, (await this.#host.mustRun(`${create} 2> error || ! cat error`)).trim())
    }
    const { memberId, node, peerUrl } = this.#victim
    const record = {
      memberId: memberIdFromHex(memberId),
      node,
      peerAddress: peerUrl,
      origin: 'request',
      addedAt: new Date().toISOString(),
      secretHash: hashSecret(this.#secret)
    }
    await this.#host.mustRun(`${this.#etcdctl(through)} put /lockkeeper/joins/${memberId} '${JSON.stringify(record)}'`)
  }

  /** Claims in etcd that a member has finished, by editing that member's record. */
  async forgeProgress (through: Machine, member: Machine): Promise<void> {
    const { memberId } = JSON.parse(await member.mustRun('cat /var/lib/etcd/member.json')) as MemberJson
    const read = `${this.#etcdctl(through)} get --prefix /lockkeeper/rotation/ --limit 1 --print-value-only`
    const record = { ...JSON.parse(await this.#host.mustRun(read)) as object, memberId: memberIdFromHex(memberId) }
    const value = JSON.stringify({ ...record, phase: 'finished' })
    await this.#host.mustRun(`${this.#etcdctl(through)} put /lockkeeper/rotation/${memberId} '${value}'`)
  }

  /** Opens a connection that reports every write to `key` in /root/watched. */
  async watch (member: Machine, key: string): Promise<void> {
    await this.#host.mustRun(`systemd-run --quiet sh -c '${this.#etcdctl(member)} watch ${key} >> /root/watched'`)
  }

  /** Tries everything against one member and its server, and lists what has worked. */
  async listAccess (member: Machine): Promise<Access[]> {
    const host = this.#host
    const succeeds = async (command: string): Promise<boolean> => (await host.run(command)).code === 0
    const request = async (path: string, bearer = '', body?: object): Promise<string> => this.#curl(
      `--header 'Authorization: Bearer ${bearer}' ${body === undefined ? '' : `--json '${JSON.stringify(body)}'`} \
      https://${member.address}:9443/v1beta1${path}`)
    const isGranted = async (...args: Parameters<typeof request>): Promise<boolean> =>
      / HTTP 20\d$/.test(await request(...args))
    const { memberId, clusterId, peerUrl } = this.#victim
    const caKey = await readFile(host.toDiskPath(`${PKI}/ca.key`), 'utf8')
    const { request: csr } = await createCsr(['localhost'])
    const notice = signNotice({ clusterId, supersededBy: '1', peerUrl, issuedAt: new Date().toISOString() }, caKey)

    const attempts: Record<Access, () => Promise<boolean>> = {
      'member certificate': async () => succeeds(`${this.#etcdctl(member)} put stolen 1`),
      'client certificate': async () => succeeds(`${this.#etcdctl(member, '/root/kept/client')} put stolen 1`),
      'peer port': async () => succeeds(`curl --silent --fail --insecure --http1.1 --cert ${PKI}/etcd.crt \
        --key ${PKI}/etcd.key https://${member.address}:2380/members`),
      'CA keys': async () => isGranted('/ca', this.#bearers.get('controller')),
      'admin token': async () => isGranted('/tokens', this.#bearers.get('admin'), { role: 'viewer' }),
      'viewer token': async () => isGranted('/etcd/members', this.#bearers.get('viewer')),
      'member secret': async () => isGranted('/certificates', `${memberId}.${this.#secret}`, { request: csr }),
      // Without a current nonce, an order that is accepted stops nothing.
      'fence order': async () =>
        (await request('/fences/orders', '', signOrder(notice, 'stale', caKey))).includes('FenceUndecided')
    }
    const worked: Access[] = []
    for (const access of ALL_ACCESS) if (await attempts[access]()) worked.push(access)
    return worked
  }

  /** Returns the body and the status of a response. Waits for a server that restarts after a step of the rotation. */
  async #curl (args: string): Promise<string> {
    return until('the server responds', async () => {
      const { code, output } = await this.#host.run(
        `curl --silent --show-error --insecure --max-time 30 --write-out ' HTTP %{http_code}' ${args}`)
      if (code === 0) return output
      const message = `curl exited with ${code}: ${output}`
      throw CONNECTION_ERRORS.has(code) ? new Error(message) : new FatalError(message)
    })
  }

  #etcdctl ({ address }: Machine, pair = `${PKI}/etcd`): string {
    return `etcdctl --endpoints=https://${address}:2379 --insecure-skip-tls-verify --dial-timeout=5s ` +
      `--command-timeout=5s --cert=${pair}.crt --key=${pair}.key`
  }
}
