{{/* The value `settings` as variables. Takes the start of their names, and a section. */}}
{{- define "kvnode.settings" }}
{{- $own := dict
  "NODE_ID" "nodes" "INITIAL_CLUSTER" "nodes" "JOIN" "resizeTo" "LEARNER" "nodes" "DATA_DIR" "storage"
  "VALUE_DIRS" "valueDisks" "LISTEN" "service" "ADVERTISE" "service" "HTTP" "monitoring" "WEB_HOSTS" "service.hosts"
  "TLS_CERT" "tls" "TLS_KEY" "tls" "TLS_CA" "tls" "INSECURE_PLAINTEXT" "tls"
  "S3_ACCESS_KEY" "s3.secret" "S3_SECRET_KEY" "s3.secret" "S3_SECRET_KEY_FILE" "s3.secret" "S3_BUCKETS" "s3.buckets" }}
{{- range $key, $value := last . }}
{{- $name := printf "%s%s" (first $) $key | replace "." "_" | upper }}
{{- if kindIs "map" $value }}
{{- include "kvnode.settings" (list (printf "%s_" $name) $value) }}
{{- else if hasKey $own $name }}
{{- fail (printf "settings: the chart sets KVNODE_%s itself. Remove %s, and see the value %s" $name $key (get $own $name)) }}
{{- else if has $name (list "S3_WEBHOOKS" "S3_WEBHOOK_TOKENS") }}
{{- fail (printf "settings: %s is secret. Put KVNODE_%s into a Secret, and name that in envSecret" $key $name) }}
{{- else if not (kindIs "invalid" $value) }}
- name: KVNODE_{{ $name }}
  value: {{ include "kvnode.text" $value }}
{{- end }}
{{- end }}
{{- end }}
