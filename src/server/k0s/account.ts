import { readFile } from 'node:fs/promises'

/** One of the accounts of `k0s install`. Unlike `etcd`, no distribution package creates it. */
const K0S_ACCOUNT = 'kube-apiserver'

/**
 * Reports whether the account exists that `k0s install` creates and `k0s reset` deletes. It is a local account, so no
 * name service is asked, which could delay the start of k0s.
 * @returns undefined if the accounts are unreadable
 */
export async function hasK0sAccount (): Promise<boolean | undefined> {
  const accounts = await readFile('/etc/passwd', 'utf8').catch(() => undefined)
  return accounts?.split('\n').some(line => line.startsWith(`${K0S_ACCOUNT}:`))
}
