/** What a failure of etcd means for those who have to wait until it is over. */
import type { EtcdFailure, FailureKind } from './ports.ts'
import { mustWait } from './rules/types.ts'
import type { Wait, WaitReason } from './rules/types.ts'

const MEANINGS: Readonly<Partial<Record<FailureKind, readonly [WaitReason, string]>>> = {
  'no-quorum': ['NoQuorum', 'etcd has no quorum'],
  'no-space': ['Alarm', 'etcd is out of space (NOSPACE) and takes no writes'],
  'corrupt': ['Alarm', 'etcd has raised a CORRUPT alarm'],
  'overloaded': ['EtcdBusy', 'etcd is overloaded'],
  'auth': ['EtcdPermissionDenied', 'etcd has authentication enabled, and denies this server access (--etcd-username)']
}

export function failureToWait ({ kind, message }: EtcdFailure): Wait {
  const [reason, words] = MEANINGS[kind] ?? ['EtcdUnreachable', 'etcd cannot be reached']
  return mustWait(reason, `${words}: ${message}`)
}
