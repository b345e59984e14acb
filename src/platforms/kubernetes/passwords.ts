/** Applies the chart's root password, and keeps etcd's authentication enabled while the chart has one. */
import { enableAuth } from '../../cluster/bootstrap/auth.ts'
import { readTrust } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { isAuthEnabled } from '../../member/storage/local-member.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { requireIntact, selectIssuer } from '../../pki/trust/trust.ts'
import { CLIENT_PORT } from './client-port.ts'
import type { PodContext } from './context.ts'
import { PodError } from './errors.ts'
import type { Pod } from './pod.ts'

const MISSING_PASSWORD = 'the Secret that `rootPasswordSecret` names does not exist, or has no value for the key ' +
  '`password`. Create it in this namespace; the pod reads it within two minutes'
const AUTH_DISABLED = 'authentication was disabled, so etcd did not ask for passwords for a few seconds. Enabling it ' +
  'again; check `etcdctl user list`. To keep it disabled, first unset `rootPasswordSecret`'

/** Reads the root password. Returns undefined if the chart names no Secret, or if that has no password. */
export async function readRootPassword ({ passwordFile }: Pod): Promise<string | undefined> {
  if (passwordFile === undefined) return undefined
  const password = (await readFileIfExists(passwordFile))?.trimEnd()
  return password === '' ? undefined : password
}

export interface ExposureFacts {
  readonly servesPlainHttp: boolean
  readonly password: 'unwanted' | 'present' | 'missing'
  /** According to the member's data. False if there is none, and undefined if it is unreadable. */
  readonly isAuthEnabled: boolean | undefined
}

/** Reports whether a start would give anonymous clients the lasting access that the operator has ruled out. */
export function wouldExposeData ({ servesPlainHttp, password, isAuthEnabled }: ExposureFacts): boolean {
  return servesPlainHttp && password === 'missing' && isAuthEnabled === false
}

/**
 * Checks that a missing Secret does not leave plain HTTP without a password.
 * @throws PodError with the code `PasswordMissing`
 */
export async function checkExposure (pod: Pod, memberDir: MemberDir): Promise<void> {
  const { servesPlainHttp, passwordFile } = pod
  const given = await readRootPassword(pod) === undefined ? 'missing' : 'present'
  const facts: ExposureFacts = {
    servesPlainHttp,
    password: passwordFile === undefined ? 'unwanted' : given,
    isAuthEnabled: await readAuthEnabled(memberDir)
  }
  if (!wouldExposeData(facts)) return
  throw new PodError('PasswordMissing', `refusing to serve plain HTTP without authentication: ${MISSING_PASSWORD}`)
}

interface PasswordFacts {
  /** According to the member's data, or undefined if that is unreadable. */
  readonly isAuthEnabled: boolean | undefined
  /** Which password this pod has applied since its member started. */
  readonly applied: 'none' | 'current' | 'earlier'
}

/**
 * Decides whether to apply the password. `reapply` means that this pod has seen authentication enabled, so it warns if
 * etcd then reports it as disabled. The member's data cannot decide that, because it lags behind.
 */
export function decidePassword ({ isAuthEnabled, applied }: PasswordFacts): 'keep' | 'apply' | 'reapply' {
  if (applied === 'current' && isAuthEnabled === true) return 'keep'
  return applied === 'none' && isAuthEnabled !== true ? 'apply' : 'reapply'
}

/**
 * Returns a task that applies the password whenever it has changed, or authentication has been disabled. The task
 * returns false if it must be repeated, and throws a PodError if the password is missing or etcd rejects it.
 */
export function createPasswordTask ({ pod, memberDir, deps, report }: PodContext): () => Promise<boolean> {
  let appliedPassword: string | undefined
  function compare (password: string): PasswordFacts['applied'] {
    if (appliedPassword === undefined) return 'none'
    return appliedPassword === password ? 'current' : 'earlier'
  }
  return async () => {
    const password = await readRootPassword(pod)
    if (password === undefined) throw new PodError('PasswordMissing', MISSING_PASSWORD)
    const decision = decidePassword({ isAuthEnabled: await readAuthEnabled(memberDir), applied: compare(password) })
    if (decision === 'keep') return true

    const member = await readMemberFile(memberDir)
    const ca = selectIssuer(requireIntact(await readTrust(memberDir)), 'peer')
    if (!isActive(member) || ca === undefined || !await deps.hasQuorum(member)) return false
    const enabled = await enableAuth(`https://127.0.0.1:${CLIENT_PORT}`, ca, password, () => {
      if (decision === 'reapply') report('AuthDisabled', AUTH_DISABLED)
    })
    if (!enabled.ok) throw new PodError('PasswordNotSet', `cannot set the root password: ${enabled.failure.message}`)
    appliedPassword = password
    return true
  }
}

async function readAuthEnabled (memberDir: MemberDir): Promise<boolean | undefined> {
  return isAuthEnabled(memberDir.findEtcdDir()).catch(ignoreUnreadableData)
}
