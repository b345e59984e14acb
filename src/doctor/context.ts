import type { AdmissionDeps } from '../admission/ports.ts'
import type { Policy } from '../admission/rules/policy.ts'
import type { ViewCache } from '../admission/view.ts'
import type { EtcdConnection, EtcdOptions } from '../etcd/connect.ts'
import type { ServerFile } from '../server/server-file.ts'

/** The connection to the cluster, and this host's state, from which the checks collect their inputs. */
export interface DoctorContext extends EtcdOptions {
  readonly deps: AdmissionDeps
  readonly connection: EtcdConnection
  readonly views: ViewCache
  readonly policy: () => Policy
  /** Undefined if this host has neither a server nor a member. */
  readonly node: Pick<ServerFile, 'caKeyFile' | 'etcdCaFile' | 'memberDir' | 'standalone'> | undefined
  /** Undefined if no server has run on this host. */
  readonly server: ServerFile | undefined
}
