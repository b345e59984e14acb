import t from 'tap'
import { classifyGrpcError } from '../../../../src/etcd/client/errors.ts'

/** Builds the status text that grpc-js reports for a failed connection. */
const formatConnectError = (lastError: string): string =>
  `No connection established. Last error: ${lastError}. Resolution note: `
const deadlineExceeded = 'Deadline exceeded after 1.999s,LB pick: 0.001s,remote_addr=127.0.0.1:2379'
const connectionRefused = formatConnectError('Error: connect ECONNREFUSED 127.0.0.1:2379')

t.test('distinguishes etcd messages that share a prefix', async t => {
  t.equal(classifyGrpcError(9, 'etcdserver: can only promote a learner member').kind, 'not-learner')
  const notInSync = 'etcdserver: can only promote a learner member which is in sync with leader'
  t.equal(classifyGrpcError(9, notInSync).kind, 'not-in-sync')
  t.equal(classifyGrpcError(14, 'etcdserver: unhealthy cluster').kind, 'unhealthy')
})

t.test('classifies a failure as never-sent only if the request provably was not sent', async t => {
  t.equal(classifyGrpcError(14, connectionRefused).kind, 'never-sent')
  t.equal(classifyGrpcError(4, deadlineExceeded).kind, 'ambiguous')
  t.equal(classifyGrpcError(14, 'read ECONNRESET').kind, 'ambiguous')
})

t.test('a certificate whose name is no etcd user is an authentication failure', async t => {
  t.equal(classifyGrpcError(9, 'etcdserver: user name not found').kind, 'auth')
})

t.test('shortens gRPC messages and adds configuration hints', async t => {
  const simplify = (details: string): string => classifyGrpcError(14, details).message
  t.equal(simplify(connectionRefused), 'cannot connect: connect ECONNREFUSED 127.0.0.1:2379')
  const noCertificate = '803C8E:error:0A00045C:SSL routines:ssl3_read_bytes:tlsv13 alert certificate required:' +
    'rec_layer_s3.c:1601:SSL alert number 116\n (2026-12-17T13:51:24.763Z)'
  t.match(simplify(formatConnectError(noCertificate)), /--etcd-cert/)
  t.match(simplify(formatConnectError('Failed to connect (2026-12-17T13:51:24.763Z)')), /https/)
  t.match(simplify(formatConnectError('Protocol error')), /does not serve gRPC.*peer port/)
  t.equal(simplify(deadlineExceeded), 'no response within 2.0 s')
})
