/** Where the tokens are: in Kubernetes where a kubeconfig says so, otherwise in the etcd that is served. */
import type { Store } from '../admission/ports.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import { createEtcdTokenStore } from './etcd-store.ts'
import { createSecretsClient } from './kubernetes-api.ts'
import { createKubernetesTokenStore } from './kubernetes-store.ts'
import type { TokenStore } from './store.ts'

export type TokenLocation =
  | { readonly kubeconfig: string }
  /** `caKey`: PEM, where there is one to hand out. */
  | { readonly store: Store, readonly caKey: string | undefined }

export function openTokenStore (location: TokenLocation, clock: Clock, journal: Logger): TokenStore {
  return 'kubeconfig' in location
    ? createKubernetesTokenStore(createSecretsClient(location.kubeconfig), clock, journal)
    : createEtcdTokenStore(location.store, clock, journal, location.caKey)
}
