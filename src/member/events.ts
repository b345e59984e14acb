/** What a joiner reports on its way: to people, to programs (`--json`), and to programs that embed it. */
import type { Waiting } from './request.ts'

export type JoinEvent =
  | {
    readonly kind: 'asking'
    readonly server: string
    readonly node: string
    readonly peerUrl: string
    /** The member that lost its data, hexadecimal. */
    readonly dataLost?: string | undefined
  }
  /** It could join. `why`: it would have to wait now. */
  | { readonly kind: 'checked', readonly node: string, readonly peerUrl: string, readonly message: string | undefined }
  | { readonly kind: 'waiting' } & Waiting
  /** The data of a member that somebody else ran is here: it goes on as that member. */
  | { readonly kind: 'taken-over'; readonly node: string; readonly memberId: string; readonly peerUrl: string }
  | { readonly kind: 'admitted'; readonly memberId: string }
  | { readonly kind: 'started'; readonly pid: number; readonly dataDir: string }
  /** Its host has another address than the cluster knows, `from`. */
  | {
    readonly kind: 'new-address'
    readonly node: string
    readonly from: string
    readonly to: string
  }
  /** Clients reach it at another URL, as when another program has taken its port. */
  | { readonly kind: 'moved'; readonly from: string; readonly to: string }
  | {
    readonly kind: 'voter'
    readonly node: string
    readonly clusterId: string | undefined
    readonly members: number
    readonly clientUrl: string
  }
  /** All is well, but will not be for ever. */
  | { readonly kind: 'warning'; readonly message: string }
  | { readonly kind: 'prepared'; readonly node: string; readonly etcdEnvFile: string }
  /** Old data was renamed to `path`. */
  | { readonly kind: 'set-aside'; readonly path: string }
  /** etcd ended, and the joiner tries again. */
  | { readonly kind: 'retrying'; readonly message: string }
  /** `voters` includes this one; undefined when etcd did not say. */
  | { readonly kind: 'stopping'; readonly voters: number | undefined }
  /** It is no longer in the cluster. */
  | { readonly kind: 'left'; readonly node: string }
  | { readonly kind: 'given-back'; readonly memberId: string }
  /** Its membership could not be given back, and blocks others until it runs or the server gives it up. */
  | { readonly kind: 'left-behind'; readonly memberId: string }
