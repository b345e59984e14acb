{{- $name := include "lockkeeper.fullname" . -}}
# `helm test` reads through the client Service, with the client Secret. That takes a quorum.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "lockkeeper.testLabels" . | nindent 4 }}
    # A mesh's sidecar would keep the pod from completing.
    sidecar.istio.io/inject: "false"
  annotations:
    linkerd.io/inject: disabled
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "lockkeeper.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: etcdctl
      {{- include "lockkeeper.container" . | nindent 6 }}
      command: [etcdctl, endpoint, health]
      env:
        - { name: ETCDCTL_ENDPOINTS, value: "https://{{ $name }}:2379" }
        - { name: ETCDCTL_CACERT, value: /etc/etcd/ca.crt }
        - { name: ETCDCTL_CERT, value: /etc/etcd/tls.crt }
        - { name: ETCDCTL_KEY, value: /etc/etcd/tls.key }
      resources: {{ toJson .Values.testResources }}
      volumeMounts:
        - { name: client, mountPath: /etc/etcd, readOnly: true }
  volumes:
    - name: client
      # A member fills the Secret just after it becomes ready. Naming the keys makes the kubelet wait for them.
      secret:
        secretName: {{ $name }}-client
        items: [{ key: ca.crt, path: ca.crt }, { key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
