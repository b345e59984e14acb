/**
 * Runs the examples for etcdctl and Patroni in docs/clients.md. PATRONI_BINARY must be executable for every user, and
 * outside /usr/local/bin. Requires root, systemd, iproute2, Go, curl, openssl, dnsmasq and PostgreSQL.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { capture } from '../../support/capture.ts'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import { until } from '../../support/until.ts'
import { bootCluster, followGuide, requireVariable, restartMembers, startDns, waitForExpiry } from './helpers.ts'

const PATRONI = requireVariable('PATRONI_BINARY')

buildExecutable()
const { nodes } = await bootCluster(t, 0)
const [host] = nodes

async function startPatroni (): Promise<void> {
  const example = capture(/```yaml\n([^]*?)```/, readFileSync(join(REPO_ROOT, 'docs', 'clients.md'), 'utf8'))
  await host.mustRun(`install -d -o postgres /srv/patroni /dev/shm; cat > /srv/patroni/patroni.yml << END
${example.replace('PASSWORD', 'secret')}
scope: test
name: first
restapi: { listen: "${host.address}:8008", connect_address: "${host.address}:8008" }
bootstrap: { dcs: { loop_wait: 2 } }
postgresql:
  listen: 127.0.0.1:5432
  connect_address: ${host.address}:5432
  data_dir: /srv/patroni/data
  bin_dir: $(ls -d /usr/lib/postgresql/*/bin | tail -1)
  parameters: { unix_socket_directories: /tmp }
  authentication: { superuser: { username: postgres }, replication: { username: replicator } }
END
systemd-run --unit=test-patroni --uid=postgres ${PATRONI} /srv/patroni/patroni.yml`)
}

/** Has Patroni write to etcd, and waits until it is the primary. */
async function waitForPatroni (): Promise<void> {
  const curl = `curl --silent --show-error --fail --max-time 20 http://${host.address}:8008`
  const orPrintLog = '|| { journalctl --unit=test-patroni --lines=40 --output=cat; exit 1; }'
  await until('Patroni writes to etcd', async () =>
    host.mustRun(`${curl}/config --request PATCH --data '{"marker": ${Date.now()}}' ${orPrintLog}`))
  await until('Patroni is the primary', async () => host.mustRun(`${curl}/primary`))
}

await t.test('etcdctl saves a snapshot, and its certificate is listed until it is forgotten', async t => {
  await followGuide('Connect a client', nodes)
  t.ok(await host.check('test -s snapshot.db'))
  t.match(await followGuide('Watch the expiry', nodes), /admin +valid .* 364d +host-1 +\/root\/etcd/)
  t.notMatch(await host.mustRun('lockkeeper cert list'), 'admin')
})

await t.test('Patroni runs as postgres, and takes a renewed certificate without a restart', async t => {
  await startDns(host, nodes)
  // An earlier attempt has left files that belong to root.
  await host.mustRun('mkdir -p /etc/patroni; lockkeeper cert issue patroni --out /etc/patroni/etcd')
  for (const heading of ['Use names instead of addresses', 'Confine a client', 'Patroni']) {
    await followGuide(heading, nodes)
  }
  await host.mustRun('lockkeeper cert issue patroni --no-common-name --out /etc/patroni/etcd --ttl 90s')
  await host.mustRun('cp /etc/patroni/etcd/client.crt first.crt')
  await startPatroni()
  await t.resolves(waitForPatroni(), 'with its first certificate')

  await followGuide('Patroni', nodes)
  await waitForExpiry(host, 'first.crt')
  await restartMembers(nodes)
  await t.resolves(waitForPatroni(), 'after that has expired')
})
