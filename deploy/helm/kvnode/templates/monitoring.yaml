{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "kvnode.metadata" (list . "") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "kvnode.nodeLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      {{- with .Values.tls.secret }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
        # Prometheus connects to the address of a pod, which no certificate has.
        serverName: {{ include "kvnode.clientHost" $ }}
      {{- end }}
      relabelings:
        # The alerts need one job for each cluster, whose name begins with kvnode.
        - {action: replace, targetLabel: job, replacement: kvnode/{{ .Release.Namespace }}/{{ .Release.Name }}}
        # The address of a pod changes at each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "kvnode.metadata" (list . "") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "kvnode.file" (list . "alerts.yaml") | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvnode.metadata" (list . "-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  kvnode.json: {{ include "kvnode.file" (list . "dashboard.json") | quote }}
{{- end }}

{{/* The files are links into deploy/. Where Git cannot make links, it writes their paths into files. */}}
{{- define "kvnode.file" }}
{{- $text := (first .).Files.Get (printf "files/%s" (last .)) }}
{{- if not (contains "\n" $text) }}
{{- fail (printf "files/%s of the chart is no working link. Use the chart of a release, or a clone with core.symlinks" (last .)) }}
{{- end }}
{{- $text }}
{{- end }}
