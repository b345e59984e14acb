/** Restores plain snapshots, pipes and hostile data. Requires root, systemd, iproute2, Go, age and rclone. */
import { join } from 'node:path'
import t from 'tap'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { bootCluster, ETCDCTL, readKey, transfer, writeKey } from './helpers.ts'

buildExecutable()

const machines = await bootCluster(t, { etcdVersion: '3.6.17', spares: 1 })
const [first, second, third, spare] = machines as [Machine, Machine, Machine, Machine]
const RESET = 'lockkeeper uninstall member --force && rm -rf /var/lib/etcd /var/lib/lockkeeper'

await t.test('the timer uploads an encrypted backup, which is restored through a pipe', async t => {
  // The spare host is the remote store, and has the only copy of the key.
  const recipient = await spare.mustRun(`mkdir store; age-keygen -o backup.key 2> /dev/null; age-keygen -y backup.key
    systemd-run --quiet rclone serve webdav --addr :8080 /root/store`)
  for (const name of ['lockkeeper-backup.service', 'lockkeeper-backup.timer']) {
    await first.copy(join(REPO_ROOT, 'deploy', 'systemd', name), `/etc/systemd/system/${name}`)
  }
  const remote = `config create backups webdav url=http://${spare.address}:8080`
  await spare.mustRun(`rclone ${remote}`)
  await first.mustRun(`set -e; echo ${recipient.trim()} > /etc/lockkeeper/backup-recipients
    rclone --config /etc/lockkeeper/rclone.conf ${remote}
    systemctl enable --now lockkeeper-backup.timer; systemctl start lockkeeper-backup`)
  const list = async (): Promise<string> => spare.mustRun('cd store/etcd; ls *.age')
  const name = await list()

  await first.mustRun('systemctl stop etcd')
  t.not((await first.run('systemctl start lockkeeper-backup')).code, 0)
  t.equal(await list(), name, 'a failed backup does not get a final name')
  await first.mustRun('systemctl start etcd')
  t.match((await first.run('lockkeeper doctor')).output, /\[UnitFailed\] lockkeeper-backup\.service/)

  const download = `rclone cat backups:etcd/${name.trim()}`
  const restore = './lockkeeper restore --no-fence --yes -'
  t.match(await spare.run(`${download} | ${restore}`), { code: 2, output: 'age --decrypt' })
  t.match(await spare.run(`${download} | age -d -i backup.key | head -c -9 | ${restore}`),
    { code: 2, output: 'truncated' })
  await spare.mustRun(`${download} | age --decrypt --identity backup.key | ${restore}`)
  t.equal(await readKey(spare), 'saved')
  await spare.mustRun(RESET)
})

await t.test('a backup fails if its reader does', async t => {
  await first.mustRun(`head -c 1M /dev/urandom | ${ETCDCTL} put filler`)
  t.match(await first.run('{ lockkeeper backup -; echo "status $?" >&2; } | head -c 1 > /dev/null'),
    { output: /closed the pipe\nstatus 1/ })
  t.match(await first.run('lockkeeper backup - > /dev/full'), { code: 1, output: 'disk is full' })
})

await t.test('a forced restore leaves the old cluster running if the new member cannot start', async t => {
  await first.mustRun('lockkeeper backup backup.tgz; cp /etc/lockkeeper/member.yaml .')
  for (const flag of ['election-timeout: "1"', `listen-client-urls: "https://${spare.address}:2379"`]) {
    await first.mustRun(`echo 'etcd-flags: {${flag}}' | cat member.yaml - > /etc/lockkeeper/member.yaml`)
    t.match(await first.run('lockkeeper restore --force -y backup.tgz; cat member.yaml > /etc/lockkeeper/member.yaml'),
      { output: /lockkeeper: (cannot prepare the restored member|cannot check etcd's ports)/ }, flag)
    t.equal(await readKey(second), 'saved')
  }
  await first.mustRun('systemctl restart etcd')
  await waitForVoters(first, 3)
})

await t.test('a plain snapshot', async t => {
  await first.mustRun(`mkdir plain; ${ETCDCTL} snapshot save plain/snapshot.db; cp /var/lib/etcd/pki/ca.* plain`)
  await second.mustRun('systemctl stop etcd; cp /var/lib/etcd/etcd/member/snap/db .; systemctl start etcd')
  await transfer(first, spare, 'plain')
  await transfer(second, spare, 'db')
  const restore = 'lockkeeper restore --assume-lost --yes --json'

  await t.test('needs CAs, must be intact, and is refused while its cluster may be running', async t => {
    t.match(await spare.run(`./${restore} plain/snapshot.db`), { code: 2, output: '"CaKeysMissing"' })
    t.match(await spare.run(`./${restore} --pki-dir plain plain/snapshot.db`), { code: 3, output: 'ClusterHasQuorum' })
    t.match(await spare.run(`./${restore} --new-ca plain/snapshot.db`), { code: 3, output: '"QuorumUnknown"' })
    t.match(await spare.run(`head -c 12288 db | ./${restore} --new-ca -`), { code: 2, output: 'truncated' })
    await spare.mustRun('cp plain/snapshot.db bad; printf x | dd of=bad bs=1 seek=20000 conv=notrunc')
    t.match(await spare.run(`./${restore} --new-ca bad`), { code: 2, output: 'checksum' })
  })

  await t.test('keeps the clients\' certificates with --pki-dir, as does a copied database', async t => {
    await Promise.all([first, second, third].map(async machine => machine.cutPower()))
    for (const file of ['plain/snapshot.db', 'db']) {
      t.match(await spare.mustRun(`./${restore} --pki-dir plain ${file}`), '"MembersNotFenced"')
      t.equal(await readKey(spare), 'saved', file)
      await spare.mustRun(RESET)
    }
    await Promise.all([first, second, third].map(async machine => machine.boot()))
    await waitForVoters(first, 3)
  })
})

await t.test('--new-ca discards what a compromised host has planted', async t => {
  await first.mustRun('lockkeeper settings set external-url=https://planted.invalid max-members=3')
  await first.mustRun('lockkeeper member sync')
  await writeKey(third, '/lockkeeper/fences/abc', 'planted')
  await third.mustRun(`for i in $(seq 8); do head -c 1M /dev/zero | ${ETCDCTL} put /lockkeeper/fences/$i; done`)
  // A server would delete these keys if they had no lease.
  await third.mustRun(`set -e; lease=$(${ETCDCTL} lease grant 3600 | cut -d' ' -f2)
    for i in $(seq 25); do head -c 1400000 /dev/zero | ${ETCDCTL} put --lease=$lease /lockkeeper/replicas/$i; done`)
  await t.resolves(first.mustRun('lockkeeper backup flooded.tgz'), 'a backup does not read the flooded keys')
  await third.mustRun(`${ETCDCTL} user add root:secret && ${ETCDCTL} auth enable`)
  const output = await first.mustRun('lockkeeper restore --from-local-data --new-ca --force --yes')
  t.match(output, /Discard these settings .*: .*planted\.invalid/)
  await first.mustRun('rm -r client && lockkeeper cert issue test --out client')
  t.match(await first.mustRun('lockkeeper history'), 'planted.invalid', 'the history still says who set it')
  await first.mustRun(`${ETCDCTL} del --prefix /lockkeeper/history/settings/`)
  t.notMatch(await first.mustRun(`${ETCDCTL} get --prefix /lockkeeper/`), 'planted')
  t.equal(await readKey(first), 'saved')
})
