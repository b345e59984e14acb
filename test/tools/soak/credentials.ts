/** Gives a host's client the credentials of that host's member, so that it sees the member serve under any CA. */
import { mkdtemp, readFile, rename, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { validateKeyPair } from '../../../src/pki/key-pair.ts'
import type { Teardown } from '../../support/etcd.ts'
import type { Machine } from '../../support/machines.ts'
import { repeatInBackground } from '../../support/until.ts'

const INTERVAL_MS = 500

/**
 * Keeps a link pointed at a copy of the member's latest credentials.
 * @param initial the directory to use until the host has a member
 */
export async function followCredentials (t: Teardown, host: Machine, link: string, initial: string): Promise<void> {
  await symlink(initial, link)
  let copied = ''
  const { stop } = repeatInBackground(async () => {
    await sleep(INTERVAL_MS)
    // The disk is gone during a power cut, and a renewal may have replaced only one of the files so far.
    const [ca = '', cert = '', key = ''] = await Promise.all(['ca.crt', 'etcd.crt', 'etcd.key']
      .map(async name => readFile(join(host.diskDir, 'var/lib/etcd/pki', name), 'utf8').catch(() => '')))
    if (ca === '' || ca + cert === copied || validateKeyPair({ cert, key }) !== undefined) return
    const directory = await mkdtemp(`${link}-`)
    for (const [name, text] of Object.entries({ 'ca.crt': ca, 'client.crt': cert, 'client.key': key })) {
      await writeFile(join(directory, name), text)
    }
    await symlink(directory, `${link}.new`)
    await rename(`${link}.new`, link)
    copied = ca + cert
  })
  t.teardown(stop)
}
