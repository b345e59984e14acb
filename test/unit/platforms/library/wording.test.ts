import t from 'tap'
import { nameOptions } from '../../../../src/platforms/library/wording.ts'

t.test('a message names the client\'s options instead of the command\'s', async t => {
  for (const [message, expected] of [
    ['change --name or --data-dir', 'change `name` or `dataDir`'],
    ['or set `--peer-url` to a reachable one', 'or set `peerUrl` to a reachable one'],
    ['add `--peer-url https://127.0.0.1:PORT`, with', 'add `peerUrl` https://127.0.0.1:PORT, with'],
    ['To correct that, append: -- --auto-tls=true', 'To correct that, add to `etcdFlags`: --auto-tls=true'],
    ['Append its former quota: -- --quota=BYTES', 'Add its former quota to `etcdFlags`: --quota=BYTES'],
    ['with --listen-client-urls after --', 'with --listen-client-urls in `etcdFlags`'],
    ['once with `-- --max-learners=9`, then', 'once with `--max-learners=9` in `etcdFlags`, then']
  ] as const) {
    t.equal(nameOptions(message), expected)
  }
})

t.test('a command for the operator, and etcd\'s own flags, stay as they are', async t => {
  for (const message of [
    'run `lockkeeper member unfence --data-dir /srv/m2`, which stops it',
    'Correct its URL with `etcdctl member update ID --peer-urls=URL`',
    'cannot pass --name to etcd'
  ]) {
    t.equal(nameOptions(message), message)
  }
})
