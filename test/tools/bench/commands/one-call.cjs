/** The baseline for short commands: one etcd3 call over TLS. Takes the endpoint, a CA, a certificate and its key. */
'use strict'
const { readFileSync } = require('node:fs')
const { Etcd3 } = require('etcd3')

const [hosts = '', ca = '', cert = '', key = ''] = process.argv.slice(2)
const credentials = { rootCertificate: readFileSync(ca), certChain: readFileSync(cert), privateKey: readFileSync(key) }
void new Etcd3({ hosts, credentials }).cluster.memberList({}).then(() => process.exit(0))
