/** Verifies an installed join API, without mistaking a slow etcd for a failed installation. */
import { verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { errorCode } from '../../../lib/errors.ts'
import { urlHost, urlPort } from '../../../lib/net.ts'
import { isOwnAddress } from '../../../member/identity/addresses.ts'
import type { Readiness } from '../../../server/health.ts'
import type { ServerFile } from '../../../server/server-file.ts'
import { SERVICES } from '../units.ts'
import { waitForService } from '../wait.ts'
import type { ServiceWatch } from '../wait.ts'

const SLOW_WARNING = 'the join API is running, but admits no members while etcd is this slow. Run `lockkeeper doctor`'

interface ServerChecks {
  readonly checkReady: () => Promise<Readiness>
  /** Reports whether the server's etcd completes a linearizable read, given more time than the server allows it. */
  readonly confirmQuorum: () => Promise<boolean>
  /** A new member that must stay up during the same period. */
  readonly newMember?: ServiceWatch | undefined
}

/** Waits until the server is ready, or is unready only because etcd is slow and etcd has confirmed its quorum. */
export function verifyServerStep ({ checkReady, confirmQuorum, newMember }: ServerChecks): Step {
  return verifyStep('confirm that the join API is ready', async transaction => {
    const { checkpoint, onEvent } = transaction
    const samples: Readiness[] = []
    try {
      await waitForService(SERVICES.server.name, async () => {
        const readiness = await checkReady()
        samples.push(readiness)
        return readiness.isEtcdSlow === true && await confirmQuorum() ? { ok: true } : readiness
      }, transaction, newMember)
    } catch (error) {
      // A rollback may remove a voter. The server's exit justifies that, but a slow etcd does not.
      const hasExited = errorCode(error) === 'ServiceFailed'
      const wasEtcdSlow = samples.some(({ isEtcdSlow }) => isEtcdSlow)
      if (wasEtcdSlow && !hasExited) checkpoint('Nothing was rolled back. Run `lockkeeper doctor`, and try again')
      throw error
    }
    if (samples.at(-1)?.isEtcdSlow === true) onEvent({ kind: 'warning', code: 'QuorumUnknown', message: SLOW_WARNING })
  })
}

/** Says where a verified server is ready. The check was local, so it shows nothing about an external URL. */
export function describeReadyServer (server: Pick<ServerFile, 'url' | 'localUrl' | 'caFile' | 'overrides'>): string {
  const { url, localUrl, caFile, overrides } = server
  // On k0s without a load balancer, the external URL is this server's own.
  const isOwnUrl = isOwnAddress(urlHost(url)) && urlPort(url) === urlPort(localUrl)
  if (url !== overrides['external-url'] || isOwnUrl) return `The join API is ready at ${url} (CA: ${caFile}).`
  return `The join API is ready at ${localUrl} (CA: ${caFile}). To check its external URL ${url}, run ` +
    '`lockkeeper doctor`.'
}
