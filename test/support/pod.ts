import type { Pod } from '../../src/platforms/kubernetes/pod.ts'

/** Returns a pod of the StatefulSet `etcd`. */
export function describePod (name: string, uid = `uid-${name}`): Pod {
  return {
    name,
    uid,
    namespace: 'db',
    statefulSet: 'etcd',
    selector: 'app.kubernetes.io/name=lockkeeper,app.kubernetes.io/instance=etcd',
    peerDomain: 'etcd-peers.db.svc.cluster.test',
    mayBootstrap: true,
    passwordFile: undefined,
    servesPlainHttp: false
  }
}
