import t from 'tap'
import { fileErrorRemediation } from '../../../src/cli/errors.ts'

t.test('an error of the disk says what to do about it', async t => {
  const dataDir = t.testdir()
  const table = [
    ['ENOSPC: no space left on device, write', /Make room/],
    [`ENOENT: no such file or directory, mkdir '${dataDir}/members'`, /read-only.*--data-dir/],
    [`EACCES: permission denied, open '${dataDir}/etcd.json'`, /chown -R \d+ \S+` as root/],
    [`EACCES: permission denied, mkdir '${dataDir}/none'`, /as root, or choose another place/, `${dataDir}/none`],
    ['EACCES: permission denied, open \'/elsewhere\'', /^$/],
    [`ENOENT: no such file or directory, open '${dataDir}/token'`, /^$/]
  ] as const
  for (const [text, remedy, directory = dataDir] of table) t.match(fileErrorRemediation(text, directory, false), remedy, text)
})

t.test('root is not advised to take over another user\'s directory', async t => {
  const dataDir = t.testdir()
  t.equal(fileErrorRemediation(`EACCES: permission denied, open '${dataDir}/server.json'`, dataDir, true), '')
})
