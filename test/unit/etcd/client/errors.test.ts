import t from 'tap'
import { classifyGrpcError } from '../../../../src/etcd/client/errors.ts'

/** As gRPC puts it. */
const noConnection = (lastError: string): string =>
  `No connection established. Last error: ${lastError}. Resolution note: `
const connectionRefused = noConnection('Error: connect ECONNREFUSED 127.0.0.1:2379')

t.test('etcd\'s messages are told apart though one is the beginning of another', async t => {
  t.equal(classifyGrpcError(9, 'etcdserver: can only promote a learner member').kind, 'not-learner')
  const notInSync = 'etcdserver: can only promote a learner member which is in sync with leader'
  t.equal(classifyGrpcError(9, notInSync).kind, 'not-in-sync')
  t.equal(classifyGrpcError(14, 'etcdserver: unhealthy cluster').kind, 'unhealthy')
})

t.test('only what provably never left counts as never sent', async t => {
  t.equal(classifyGrpcError(14, connectionRefused).kind, 'never-sent')
  t.equal(classifyGrpcError(4, 'Deadline exceeded after 1.999s,LB pick: 0.001s,remote_addr=127.0.0.1:2379').kind, 'ambiguous')
  t.equal(classifyGrpcError(14, 'read ECONNRESET').kind, 'ambiguous')
})

t.test('gRPC\'s words are made into what helps', async t => {
  const said = (details: string): string => classifyGrpcError(14, details).message
  t.equal(said(connectionRefused), 'no connection: connect ECONNREFUSED 127.0.0.1:2379')
  const noCertificate = '803C8E:error:0A00045C:SSL routines:ssl3_read_bytes:tlsv13 alert certificate required:' +
    'rec_layer_s3.c:1601:SSL alert number 116\n (2026-12-17T13:51:24.763Z)'
  t.match(said(noConnection(noCertificate)), /--etcd-cert/)
  t.match(said(noConnection('Failed to connect (2026-12-17T13:51:24.763Z)')), /https/)
  t.equal(said('Deadline exceeded after 1.999s,LB pick: 0.001s,remote_addr=127.0.0.1:2379'), 'no answer within 1.999 s')
})
