/** A stand-in for another node's server, which only responds to polls for its report. */
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import type { FenceReport } from '../../../src/member/api/fence-schemas.ts'
import { writeClusterCache } from '../../../src/member/state/cluster-cache.ts'
import type { MemberDir } from '../../../src/member/state/directory.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import type { Teardown } from '../../support/etcd.ts'

const tls = await createCa('peer')

/** Serves a report behind the external URL of the member in `dataDir`. Returns that URL. */
export async function serveReport (t: Teardown, memberDir: MemberDir, report: FenceReport): Promise<string> {
  const server = createServer(tls, (_request, response) => response.end(JSON.stringify(report))).listen(0, '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`
  await writeClusterCache(memberDir, { settings: { 'external-url': url }, servers: [url] })
  return url
}
