import { join } from 'node:path'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../../src/pki/certificates.ts'
import { pairPaths } from '../../../src/pki/discovery.ts'
import { writePair } from '../../../src/pki/files.ts'
import { startCluster } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { temporaryDirectory } from '../../support/server.ts'

/** Starts one member with mutual TLS, and creates a certificate for an API, from another CA. */
export async function startTlsCluster (t: Teardown) {
  const pkiDir = await temporaryDirectory(t)
  const [etcdCa, apiCa] = await Promise.all([createCa('etcd-ca'), createCa('api-ca')])
  const caFiles = pairPaths(join(pkiDir, 'etcd'), 'ca')
  const tls = { ca: caFiles.cert, ...pairPaths(join(pkiDir, 'etcd'), 'peer') }
  const api = { ca: pairPaths(pkiDir, 'api-ca').cert, ...pairPaths(pkiDir, 'api') }
  const names = ['127.0.0.1', 'localhost']
  await writePair(caFiles, etcdCa)
  await writePair(tls, await issueCertificate(etcdCa, { ...MEMBER_PROFILE, names }))
  await writePair(pairPaths(pkiDir, 'api-ca'), apiCa)
  await writePair(api, await issueCertificate(apiCa, { commonName: 'api', names, usages: ['server'] }))
  const { first, endpoints } = await startCluster(t, { tls })
  const flags = [`--etcd-endpoints=${first.clientUrl}`, `--etcd-ca=${tls.ca}`, `--etcd-cert=${tls.cert}`,
    `--etcd-key=${tls.key}`, `--data-dir=${await temporaryDirectory(t)}`]
  return { pkiDir, etcdCa, tls, api, endpoints, flags, raw: createRawClient(t, first.clientUrl, tls) }
}
