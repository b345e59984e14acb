import type { Pod } from '../../src/member/kubernetes/pod.ts'

/** Returns a pod of the StatefulSet `etcd`. */
export function describePod (name: string, uid = `uid-${name}`): Pod {
  const peerDomain = 'etcd-peers.db.svc.cluster.test'
  return { name, uid, namespace: 'db', statefulSet: 'etcd', peerDomain, mayBootstrap: true, passwordFile: undefined }
}
