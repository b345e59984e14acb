/** Cuts the power while the first host creates its cluster, with or without a pre-shared token. */
import assert from 'node:assert/strict'
import { decodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import type { Machine } from '../../support/machines.ts'
import { bootHosts, findRunningCluster, Ledger, reimage } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

testPowerLoss('the first host', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 2)

  for (let round = 0; cuts.areDue; round++) {
    const host = cuts.random.pick(machines)
    const ledger = new Ledger()
    const isPreShared = round % 2 === 0
    const tokenId = isPreShared ? await preShareToken(host) : undefined
    await cuts.run({
      name: 'install member --init',
      host,
      command: `./lockkeeper install member --init ${isPreShared ? '--pki-dir=pki' : ''}`,
      async checkInterrupted () {
        // A member that starts at boot takes writes, so the rerun must keep its cluster.
        if (await findRunningCluster(host) !== undefined) await ledger.audit(host)
      },
      async checkFinished () {
        await ledger.auditMembers([host])
        if (tokenId !== undefined) assert.match(await host.mustRun('lockkeeper token list'), new RegExp(tokenId))
      }
    })
    await reimage(host)
  }

  /** Returns the ID of the token. */
  async function preShareToken (host: Machine): Promise<string> {
    const output = await cuts.run({
      name: 'token pre-shared',
      host,
      command: `./lockkeeper token pre-shared --pki-dir=pki --external-url=https://${host.address}:9443 2> /dev/null`
    })
    const decoded = decodeJoinToken(output.trim())
    assert(decoded.ok)
    return decoded.token.bearer.split('.')[0]!
  }
})
