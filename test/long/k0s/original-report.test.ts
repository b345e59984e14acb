/** The histories of https://github.com/k0sproject/k0s/issues/5149, which was reported on k0s 1.28.14. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  blockPeerPort, bootControllers, createToken, hashCa, installProtected, K0S_VERSION, readVoterIds, startCluster,
  startK0s, unblockPeerPort, waitForEtcdStart, waitForKubernetes, waitForProtection
} from './helpers.ts'
import type { Controller } from './helpers.ts'

/** The releases that skip the join if they have the CA files. */
const TRUSTS_CA_FILES = /^v1\.(28\.\d+|29\.(\d|1[0-2])|30\.[0-8]|31\.[0-4])\+/

buildExecutable()
const [first, latecomer, ...joiners] = await bootControllers(t, 6) as [Controller, Controller, ...Controller[]]

t.test(`four concurrent joiners end in one cluster, on k0s ${K0S_VERSION}`, async t => {
  await startCluster(first, ...joiners)
  const clusterUid = await waitForKubernetes(first)
  const voterIds = await readVoterIds(first)
  t.equal(Object.keys(voterIds).length, 5)
  for (const joiner of joiners) {
    t.equal(await waitForKubernetes(joiner), clusterUid, `${joiner.name} serves the same Kubernetes`)
    t.strictSame(await readVoterIds(joiner), voterIds, `${joiner.name} has the same voters`)
  }
})

t.test('a joiner that gets the CA files, fails to join and restarts joins later', async t => {
  await blockPeerPort(latecomer)
  await installProtected(latecomer, await createToken(first))
  await startK0s(latecomer)
  await waitForEtcdStart(latecomer)
  // In the report, the request for a membership failed, so the CA files were the only leftovers.
  await latecomer.mustRun(`systemctl stop k0scontroller && rm -r ${latecomer.dataDir}/etcd`)
  await latecomer.mustRun('systemctl start k0scontroller')
  const isKeyRenamed = await latecomer.check(`ls ${latecomer.dataDir}/pki | grep -q '^ca.key.aside-'`)
  t.equal(isKeyRenamed, TRUSTS_CA_FILES.test(K0S_VERSION), 'the CA key is renamed only if this version needs it')

  await unblockPeerPort(latecomer)
  t.equal(await waitForKubernetes(latecomer), await waitForKubernetes(first))
  await waitForProtection(latecomer, first, ...joiners)
  t.equal(await hashCa(latecomer), await hashCa(first))
  t.notOk(await latecomer.check('test -e /etc/lockkeeper/k0s/renamed-key'), 'no pointer to the key remains')
})
