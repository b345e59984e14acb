/** Ends a soak run with the audit that also ends each cell of the table of pairs. */
import { errorMessage } from '../../../src/lib/errors.ts'
import { quoteShellArg } from '../../../src/lib/sanitize.ts'
import { audit } from '../audit/audit.ts'
import { KEY_PREFIX } from '../audit/etcdctl.ts'
import type { AuditedHost, Expectations } from '../audit/site.ts'
import type { Machine } from '../../support/machines.ts'
import { checkDoctor } from './doctor.ts'
import { isInstalled } from './observe.ts'
import { repair } from './repair.ts'
import { ETCDCTL, Operator } from './testbed.ts'
import type { Testbed } from './testbed.ts'

const KEY = `${KEY_PREFIX}first`
const MEMBER_DIR = '/var/lib/etcd'
const CLIENT_DIR = '/root/client'

/** Writes a key and revokes a token. Call it before the first backup, so that no restore undoes either. */
export async function prepareAudit ({ revokedTokens }: Testbed, host: Machine): Promise<void> {
  await host.mustRun(`${ETCDCTL} put ${KEY} written`)
  const token = await host.mustRun('./lockkeeper token create --role=admin --ttl=0 2> /dev/null')
  await host.mustRun(`./lockkeeper token revoke ${token.split('.')[0]}`)
  revokedTokens.push(token.trim())
}

/** Audits a cluster that has been repaired. */
export async function runAudit (testbed: Testbed): Promise<void> {
  const { hosts } = testbed
  const expectations = await readExpectations(testbed)
  await audit({
    // Every fault has ended.
    startHosts: async () => undefined,
    listHosts: () => hosts.filter(host => isInstalled(host, 'etcd')).map(toAuditedHost),
    lockkeeper: async (host, args) => host.run(`timeout 60 ./lockkeeper ${args}`),
    readExpectations: () => expectations,
    async repair () { await repair(testbed, await checkDoctor(testbed)) },
    async addHosts () {
      const host = hosts.find(host => !isInstalled(host, 'etcd')) ?? hosts.at(-1)!
      await host.wipe()
      await host.boot()
      await testbed.provision(host)
      await new Operator(testbed, 'command', 'audit').join(host)
      if (!isInstalled(host, 'etcd')) throw new Error(`${host.name} cannot join as a new host`)
    }
  }).catch((error: unknown) => { testbed.reportViolation('the audit passes', errorMessage(error)) })
}

function toAuditedHost ({ name, address, run }: Machine): AuditedHost {
  return { name, address, memberDir: MEMBER_DIR, run: async command => run(`bash -c ${quoteShellArg(command)}`) }
}

/** A rotation retires the first client's CA, and the restore of an early backup may bring it back. */
async function readExpectations (testbed: Testbed): Promise<Expectations> {
  const [clusterId = ''] = testbed.listServingNames().keys()
  const hasFirstCa = await testbed.listServingHosts()[0]!.check(`cmp ${MEMBER_DIR}/pki/ca.crt ${CLIENT_DIR}/ca.crt`)
  return {
    clusterId,
    mayHaveRival: false,
    keys: [KEY],
    currentClients: hasFirstCa ? [CLIENT_DIR] : [],
    retiredClients: hasFirstCa ? [] : [CLIENT_DIR],
    revokedTokens: testbed.revokedTokens
  }
}
