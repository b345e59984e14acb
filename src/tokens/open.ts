import type { Clock } from '../lib/clock.ts'
import type { Store } from '../lib/etcd.ts'
import type { Logger } from '../lib/logger.ts'
import { createEtcdTokenStore } from './etcd-store.ts'
import { createSecretsClient } from './kubernetes-api.ts'
import { createKubernetesTokenStore } from './kubernetes-store.ts'
import type { TokenStore } from './store.ts'

export type TokenLocation =
  /** `timeoutMs` limits each call. The default suits a server. */
  | { readonly kubeconfig: string, readonly timeoutMs?: number }
  /** `caKey` is the PEM-encoded CA private key, if this host has it. */
  | { readonly store: Store, readonly caKey: string | undefined }

/** Opens the Kubernetes token store if a kubeconfig is given, and the etcd token store otherwise. */
export function openTokenStore (location: TokenLocation, clock: Clock, logger: Logger): TokenStore {
  return 'kubeconfig' in location
    ? createKubernetesTokenStore(createSecretsClient(location.kubeconfig, location.timeoutMs), clock, logger)
    : createEtcdTokenStore(location.store, clock, logger, location.caKey)
}
