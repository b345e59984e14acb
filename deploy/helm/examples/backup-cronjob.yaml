# Backs up the release `etcd` every six hours, and uploads the file with rclone. See deploy/helm/docs/recipes.md.
# Set both images. It needs the Secret `etcd-backup`, whose rclone.conf has a remote named `backups`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-backup
spec:
  schedule: "17 */6 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A Job that hangs would block all later ones.
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            # For `networkPolicy.clients`.
            app.kubernetes.io/name: etcd-backup
            # A mesh's sidecar may start after the init containers, which then have no network.
            sidecar.istio.io/inject: "false"
          annotations:
            linkerd.io/inject: disabled
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile: { type: RuntimeDefault }
          # Each container starts only if the one before it has succeeded.
          initContainers:
            # `snapshot save` would wait silently for an etcd that it cannot reach.
            - name: check
              image: &image ghcr.io/OWNER/lockkeeper:0.2.0
              command: [etcdctl, endpoint, health, --command-timeout=20s]
              env: &etcdctl
                - { name: ETCDCTL_ENDPOINTS, value: "https://etcd:2379" }
                - { name: ETCDCTL_CACERT, value: /etc/etcd/ca.crt }
                - { name: ETCDCTL_CERT, value: /etc/etcd/tls.crt }
                - { name: ETCDCTL_KEY, value: /etc/etcd/tls.key }
              securityContext: &restricted
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: etcd, mountPath: /etc/etcd, readOnly: true }
            - name: snapshot
              image: *image
              command: [etcdctl, snapshot, save, /backup/snapshot.db]
              env: *etcdctl
              securityContext: *restricted
              volumeMounts:
                - { name: etcd, mountPath: /etc/etcd, readOnly: true }
                - { name: backup, mountPath: /backup }
          containers:
            - name: upload
              image: rclone/rclone:1
              command:
                - sh
                - -c
                - exec rclone copyto --verbose /backup/snapshot.db "backups:etcd/$(date -u +%Y%m%dT%H%M%SZ).db"
              env:
                - { name: RCLONE_CONFIG, value: /etc/rclone/rclone.conf }
              securityContext: *restricted
              volumeMounts:
                - { name: rclone, mountPath: /etc/rclone, readOnly: true }
                - { name: backup, mountPath: /backup, readOnly: true }
          volumes:
            # The node needs space for one copy of the database.
            - { name: backup, emptyDir: {} }
            - { name: etcd, secret: { secretName: etcd-client } }
            - { name: rclone, secret: { secretName: etcd-backup } }
