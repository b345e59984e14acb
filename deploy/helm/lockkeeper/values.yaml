# README.md introduces this chart, and deploy/helm/docs/guide.md is its guide.

# The objects are named RELEASE-lockkeeper, or RELEASE-ALIAS in a subchart. `nameOverride` replaces the second part, and
# `fullnameOverride` all of it. Neither can be changed after the installation.
nameOverride: ""
fullnameOverride: ""

# The number of voters. Lowering it removes members. 0 stops the cluster, and keeps its members.
replicas: 3

# Whether the pods may create a cluster if all volumes are empty. Set it to false to start from a backup.
bootstrap: true

image:
  repository: lockkeeper
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# A volume holds the database, four backups and a restore's copies. To change these later, follow the guide.
storage:
  size: 16Gi
  # Default: the cluster's default class.
  className: ""

# Flags for etcd, such as `quota-backend-bytes: "8589934592"`. Quote large numbers. The quota, the compaction, the
# timing and the limits on requests are stored in the cluster, so removing one, or `helm rollback`, does not undo it.
# Set it to its default instead.
etcdFlags: {}

# The name of a Secret whose key `password` becomes the password of etcd's root user. This enables etcd's
# authentication. If there are clients already, first read "Enable passwords" in the guide: those of etcd's JSON
# gateway, such as Patroni, need a change.
rootPasswordSecret: ""

# Whether port 2379 also accepts plain HTTP, for clients that cannot use TLS. Without `rootPasswordSecret`, such a
# client needs no credentials. Requires `networkPolicy.clients`. The members always use TLS among themselves.
plainHttp: false

networkPolicy:
  # Who may connect to the client port, as the `from` list of a NetworkPolicy. It may use templates. If it is empty,
  # there is no policy. For example:
  #   - podSelector: { matchLabels: { app.kubernetes.io/instance: "{{ .Release.Name }}" } }
  clients: []

# How long a pod that a rollout stops may keep running while the quorum needs it. Any other stop takes seconds.
terminationGracePeriodSeconds: 1800

# Both need the Prometheus Operator. The alerts cover all releases, so enable them in only one.
monitoring:
  serviceMonitor: false
  alerts: false
  # The labels by which your Prometheus selects these objects.
  labels: {}

resources:
  requests: { cpu: 100m, memory: 512Mi }

# For the pod of `helm test`. A ResourceQuota rejects a pod without the requests or limits that it counts.
testResources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { cpu: 100m, memory: 128Mi }

# `ScheduleAnyway` prefers different nodes and zones. `DoNotSchedule` requires different nodes.
nodeSpread: ScheduleAnyway

# Set the IDs to null on OpenShift, which assigns its own.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

clusterDomain: cluster.local
nodeSelector: {}
affinity: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
