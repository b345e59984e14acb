{{/* The chart's name. In a subchart, it is the dependency's alias. */}}
{{- define "lockkeeper.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/*
The name of the StatefulSet and the client Service, and the prefix of all other objects. It is formed as by
`helm create`, with two exceptions. It is never truncated, because two releases could then share their volumes. And a
subchart never takes the release's bare name, which its parent may have.
*/}}
{{- define "lockkeeper.fullname" -}}
{{- $name := include "lockkeeper.name" . }}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride }}
{{- else if and .Chart.IsRoot (contains $name .Release.Name) }}
{{- .Release.Name }}
{{- else }}
{{- .Release.Name }}-{{ $name }}
{{- end }}
{{- end }}

{{- define "lockkeeper.selector" -}}
app.kubernetes.io/name: {{ include "lockkeeper.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The same for kubectl. The instance alone would also select the objects of a parent chart. */}}
{{- define "lockkeeper.kubectlSelector" -}}
app.kubernetes.io/name={{ include "lockkeeper.name" . }},app.kubernetes.io/instance={{ .Release.Name }}
{{- end }}

{{- define "lockkeeper.labels" -}}
{{ include "lockkeeper.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The labels of the pod of `helm test`, which the members' selector must not match. */}}
{{- define "lockkeeper.testLabels" -}}
app.kubernetes.io/name: {{ include "lockkeeper.fullname" . }}-test
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Takes the root context and a suffix for the name. */}}
{{- define "lockkeeper.metadata" -}}
{{- $root := first . -}}
name: {{ print (include "lockkeeper.fullname" $root) (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "lockkeeper.labels" $root | nindent 2 }}
  helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" | trunc 63 | quote }}
{{- end }}

{{/* The part of a pod's spec that the members and the test share. */}}
{{- define "lockkeeper.pod" -}}
# A Service named etcd would set ETCD_* variables, which etcd reads as flags.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: { type: RuntimeDefault }
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "lockkeeper.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/*
The value `affinity`, with terms that keep the members on different nodes and in different zones. Topology spread
constraints cannot do that: the soft ones are all void on a node without a zone label, and a hard one lets members
share a node if there are too few.
*/}}
{{- define "lockkeeper.affinity" -}}
{{- $selector := dict "matchLabels" (include "lockkeeper.selector" . | fromYaml) }}
{{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $selector }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- $terms := $affinity.podAntiAffinity | default dict }}
{{- $preferred := $terms.preferredDuringSchedulingIgnoredDuringExecution | default list }}
{{- $preferred = append $preferred (dict "weight" 50 "podAffinityTerm" $zone) }}
{{- if eq .Values.nodeSpread "DoNotSchedule" }}
{{- $required := $terms.requiredDuringSchedulingIgnoredDuringExecution | default list }}
{{- $_ := set $terms "requiredDuringSchedulingIgnoredDuringExecution" (append $required $node) }}
{{- else }}
{{- $preferred = append $preferred (dict "weight" 100 "podAffinityTerm" $node) }}
{{- end }}
{{- $_ := set $terms "preferredDuringSchedulingIgnoredDuringExecution" $preferred }}
{{- set $affinity "podAntiAffinity" $terms | toJson }}
{{- end }}
