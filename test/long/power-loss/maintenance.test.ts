/** Cuts the power while a member is upgraded or renews the CAs, and after it has issued a certificate or a backup. */
import assert from 'node:assert/strict'
import { createCa, reissueCa } from '../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../src/pki/certificates.ts'
import { parseBundle } from '../../../src/pki/pem.ts'
import type { Machine } from '../../support/machines.ts'
import { ETCDCTL } from '../restore/helpers.ts'
import { bootHosts, installCluster } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

const DAY_MS = 24 * 3_600_000
const CAS_CREATED_AT_MS = Date.now() - 1_000 * DAY_MS

/** The CAs by their directory. */
type Cas = Readonly<Record<string, CertifiedKey>>

testPowerLoss('maintenance', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 3) as Trio
  const cas = { 'pki/etcd': await createCa('etcd-ca'), 'pki': await createCa('kubernetes-ca') }
  await writeCas(machines[0], cas, 0)
  const ledger = await installCluster(machines, '--pki-dir=pki')

  for (let round = 1; cuts.areDue; round++) {
    const host = cuts.random.pick(machines)
    // None of these commands may keep the member from starting.
    const checkInterrupted = async (): Promise<void> => ledger.audit(host)

    // The new release has another executable, and the new flag makes etcd restart.
    const snapshotCount = 10_000 + round
    await host.mustRun(`echo ${round} >> lockkeeper`)
    await host.flush('/root/lockkeeper')
    await cuts.run({
      name: 'install member (upgrading)',
      host,
      command: `./lockkeeper install member -- --snapshot-count=${snapshotCount}`,
      checkInterrupted,
      async checkFinished () {
        await ledger.auditMembers(machines)
        await host.mustRun('cmp lockkeeper /usr/local/bin/lockkeeper')
        await host.mustRun(`grep -z ETCD_SNAPSHOT_COUNT=${snapshotCount} /proc/$(pidof etcd)/environ`)
      }
    })

    // Without --pki-dir, a second renewal on the same day would change nothing.
    const renewed = await writeCas(host, cas, round)
    await cuts.run({
      name: 'cert renew-ca',
      host,
      command: './lockkeeper cert renew-ca --pki-dir=pki',
      checkInterrupted,
      async checkFinished () {
        await ledger.auditMembers(machines)
        const installed = await host.mustRun('cd /var/lib/etcd/pki && cat ca.crt cluster/ca.crt')
        assert.deepEqual(listFingerprints(installed), listFingerprints(renewed))
      }
    })

    await cuts.run({
      name: 'cert issue',
      host,
      command: './lockkeeper cert issue test --out client',
      async checkFinished () {
        await ledger.audit(host)
        await host.mustRun(`${ETCDCTL} member list`)
      }
    })

    await cuts.run({
      name: 'backup',
      host,
      command: './lockkeeper backup backup.tgz',
      async checkFinished () {
        await ledger.audit(host)
        await host.mustRun('./lockkeeper restore --force --dry-run backup.tgz')
      }
    })
  }
})

/** Writes versions of the CAs to /root/pki, which expire one day later in each round. Returns their certificates. */
async function writeCas (machine: Machine, cas: Cas, round: number): Promise<string> {
  let certs = ''
  for (const [directory, ca] of Object.entries(cas)) {
    const cert = await reissueCa(ca, new Date(CAS_CREATED_AT_MS + round * DAY_MS))
    await machine.mustRun(`mkdir -p ${directory}; cd ${directory}; echo '${cert}' > ca.crt; echo '${ca.key}' > ca.key`)
    certs += `${cert}\n`
  }
  await machine.mustRun('sync --file-system pki')
  return certs
}

function listFingerprints (bundle: string): string[] {
  return parseBundle(bundle).map(({ fingerprint256 }) => fingerprint256)
}
