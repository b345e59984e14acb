# The baseline: etcd's documented static bootstrap, as a StatefulSet. The test fills in the image and the members.
apiVersion: v1
kind: Service
metadata: { name: etcd-peers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: etcd }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: etcd }
spec:
  replicas: $REPLICAS
  serviceName: etcd-peers
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: etcd } }
  template:
    metadata: { labels: { app: etcd } }
    spec:
      securityContext: { runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532 }
      containers:
        - name: etcd
          image: $IMAGE
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/data/etcd
            - --listen-peer-urls=http://0.0.0.0:2380
            - --listen-client-urls=http://0.0.0.0:2379
            - --initial-advertise-peer-urls=http://$(POD).$DOMAIN:2380
            - --advertise-client-urls=http://$(POD).$DOMAIN:2379
            - --initial-cluster=$MEMBERS
            - --snapshot-count=$SNAPSHOT_COUNT
          env: [{ name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }]
          readinessProbe: { httpGet: { path: /readyz, port: 2379 }, periodSeconds: 2, timeoutSeconds: 2 }
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
