{{/* Names and labels, and the parts that the pods of nodes and of the backup job share. */}}

{{- define "kvnode.name" -}}
{{ .Release.Name }}{{ if not (contains "kvnode" .Release.Name) }}-kvnode{{ end }}
{{- end }}

{{- define "kvnode.replicas" -}}
{{ .Values.resizeTo | default .Values.nodes }}
{{- end }}

{{/* The host name of a node is the name of its pod, a dot, and this. */}}
{{- define "kvnode.domain" -}}
{{ include "kvnode.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Takes the context and the number of a node. */}}
{{- define "kvnode.host" -}}
{{ include "kvnode.name" (first .) }}-{{ last . }}.{{ include "kvnode.domain" (first .) }}
{{- end }}

{{- define "kvnode.clientHost" -}}
{{ include "kvnode.name" . }}-client.{{ .Release.Namespace }}.svc
{{- end }}

{{/* All names of the Service for clients, separated by commas. */}}
{{- define "kvnode.clientHosts" -}}
{{- $short := printf "%s-client" (include "kvnode.name" .) }}
{{- $long := include "kvnode.clientHost" . }}
{{- $own := list $short (trimSuffix ".svc" $long) $long (printf "%s.%s" $long .Values.clusterDomain) }}
{{- concat $own .Values.service.hosts | join "," }}
{{- end }}

{{- define "kvnode.keySecret" -}}
{{ .Values.s3.secret | default (printf "%s-s3" (include "kvnode.name" .)) }}
{{- end }}

{{- define "kvnode.backupSecret" -}}
{{ .Values.backup.filesSecret | default (printf "%s-backup-files" (include "kvnode.name" .)) }}
{{- end }}

{{- define "kvnode.labels" -}}
app.kubernetes.io/name: kvnode
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Leaves out the pod of the backup job: the Services would send clients to it. */}}
{{- define "kvnode.nodeLabels" -}}
{{ include "kvnode.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Takes the context and the end of the object's name. */}}
{{- define "kvnode.metadata" -}}
name: {{ include "kvnode.name" (first .) }}{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "kvnode.labels" (first .) | nindent 2 }}
{{- end }}

{{- define "kvnode.pod" -}}
# Kubernetes would set variables such as KVNODE_CLIENT_PORT, which look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "kvnode.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A value as the text of a variable. `toString` would write a million as 1e+06, and Kubernetes expands $(NAME). */}}
{{- define "kvnode.text" -}}
{{- if kindIs "slice" . }}{{ join "," . | replace "$" "$$" | quote }}
{{- else if kindIs "string" . }}{{ replace "$" "$$" . | quote }}
{{- else }}{{ toJson . | quote }}
{{- end }}
{{- end }}
