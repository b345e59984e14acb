# Runs the join API as a static pod next to a kubeadm-managed etcd. Copy this file to /etc/kubernetes/manifests on
# each control plane host. Build the image with `docker build --tag lockkeeper:local .` in a clone of this repository,
# and load it into each host's runtime. For containerd: `docker save lockkeeper:local | ctr -n k8s.io images import -`.
apiVersion: v1
kind: Pod
metadata:
  name: lockkeeper
  namespace: kube-system
  labels: { app.kubernetes.io/name: lockkeeper }
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  containers:
    - name: lockkeeper
      image: lockkeeper:local
      # This pod reads the CA keys, so the kubelet must not fetch an image of that name from a public registry.
      imagePullPolicy: Never
      args:
        - serve
        - --listen=:9443
        - --etcd-endpoints=https://127.0.0.1:2379
        - --etcd-ca=/etc/kubernetes/pki/etcd/ca.crt
        - --etcd-cert=/etc/kubernetes/pki/apiserver-etcd-client.crt
        - --etcd-key=/etc/kubernetes/pki/apiserver-etcd-client.key
        - --etcd-peer-cert=/etc/kubernetes/pki/etcd/peer.crt
        - --etcd-peer-key=/etc/kubernetes/pki/etcd/peer.key
        - --pki-dir=/etc/kubernetes/pki
      # Anyone who can reach the port can load the server, so a flood must not take memory from etcd.
      resources:
        requests: { memory: 128Mi }
        limits: { memory: 1Gi }
      livenessProbe:
        httpGet: { path: /livez, port: 9443, scheme: HTTPS }
      readinessProbe:
        httpGet: { path: /readyz, port: 9443, scheme: HTTPS }
      # Only root can read the CA keys. The container can write only to its data directory.
      securityContext:
        runAsUser: 0
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL], add: [DAC_READ_SEARCH] }
      volumeMounts:
        - { name: pki, mountPath: /etc/kubernetes/pki, readOnly: true }
        - { name: data, mountPath: /var/lib/lockkeeper }
  volumes:
    - name: pki
      hostPath: { path: /etc/kubernetes/pki, type: Directory }
    - name: data
      hostPath: { path: /var/lib/lockkeeper, type: DirectoryOrCreate }
