{{- $name := include "lockkeeper.fullname" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "lockkeeper.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No pod is ready without a quorum, so they must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "lockkeeper.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "lockkeeper.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # Lets `kubectl exec` find this container beside a sidecar.
        kubectl.kubernetes.io/default-container: etcd
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "lockkeeper.pod" . | nindent 6 }}
      serviceAccountName: {{ quote $name }}
      # As PID 1, Lockkeeper would miss a SIGTERM that arrives while it loads, and run for the whole grace period.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity: {{ include "lockkeeper.affinity" . }}
      containers:
        - name: etcd
          {{- include "lockkeeper.container" . | nindent 10 }}
          command: [lockkeeper, run]
          args:
            - --
            - --listen-metrics-urls=http://0.0.0.0:2381
            {{- range $flag, $value := .Values.etcdFlags }}
            - {{ printf "--%s=%v" $flag $value | quote }}
            {{- end }}
          env:
            - { name: LOCKKEEPER_DATA_DIR, value: /var/lib/lockkeeper }
            # A restore buffers a piped backup there.
            - { name: TMPDIR, value: /var/lib/lockkeeper }
            - { name: LOCKKEEPER_POD_STATEFUL_SET, value: {{ quote $name }} }
            - { name: LOCKKEEPER_POD_NAMESPACE, value: {{ .Release.Namespace | quote }} }
            - { name: LOCKKEEPER_POD_BOOTSTRAP, value: {{ .Values.bootstrap | quote }} }
            - { name: LOCKKEEPER_POD_PLAIN_HTTP, value: {{ .Values.plainHttp | quote }} }
            - name: LOCKKEEPER_POD_SELECTOR
              value: {{ include "lockkeeper.kubectlSelector" . }}
            - name: LOCKKEEPER_POD_PEER_DOMAIN
              value: {{ $name }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
            - name: LOCKKEEPER_POD_UID
              valueFrom: { fieldRef: { fieldPath: metadata.uid } }
            {{- if .Values.rootPasswordSecret }}
            - { name: LOCKKEEPER_POD_PASSWORD_FILE, value: /etc/lockkeeper/root/password }
            {{- end }}
            # For `kubectl exec POD -- etcdctl`.
            - { name: ETCDCTL_CACERT, value: /var/lib/lockkeeper/member/pki/ca.crt }
            - { name: ETCDCTL_CERT, value: /var/lib/lockkeeper/member/pki/etcd.crt }
            - { name: ETCDCTL_KEY, value: /var/lib/lockkeeper/member/pki/etcd.key }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
            - { name: api, containerPort: 9443 }
          # /readyz can succeed up to 7 s before etcd serves its client port, if its first proposal is lost. This probe
          # holds back the other until that port responds. It never gives up, because that would restart the container.
          startupProbe:
            exec: { command: [etcdctl, member, list, --command-timeout=3s] }
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: 2147483647
          # There is no liveness probe: a restart never restores quorum, and Lockkeeper restarts an etcd that exits.
          # Readiness is etcd's own, so that a fault of the join API cannot empty the client Service.
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/lockkeeper }
            {{- if .Values.rootPasswordSecret }}
            - { name: root-password, mountPath: /etc/lockkeeper/root, readOnly: true }
            {{- end }}
      {{- if .Values.rootPasswordSecret }}
      volumes:
        # Optional, so that a missing Secret cannot keep a member down.
        - name: root-password
          secret: { secretName: {{ .Values.rootPasswordSecret | quote }}, optional: true }
      {{- end }}
  volumeClaimTemplates:
    # Kubernetes fills in the type, so without it, Argo CD reports a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          # The volumes have the release's labels, so Argo CD may take them for objects that it no longer needs.
          argocd.argoproj.io/sync-options: Prune=false,Delete=false
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "lockkeeper.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "lockkeeper.selector" . | nindent 6 }}
