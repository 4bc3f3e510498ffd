{{/* Refuses values that do not fit together. values.schema.json checks each value alone. */}}
{{- define "kvnode.checkValues" }}
{{- $name := include "kvnode.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
{{- fail (printf "%s must begin with a letter, and have no dot and at most 45 characters. Choose another name for the release" $name) }}
{{- end }}
{{- if regexMatch ":[^/]*$" .Values.image.repository }}
{{- fail "image.repository must have no tag: put that into image.tag" }}
{{- end }}
{{- if and .Values.tls.shared (not .Values.tls.secret) }}
{{- fail "tls.shared needs tls.secret, the name of the Secret with the certificate" }}
{{- end }}
{{- if and (not .Values.tls.secret) (.Values.settings).secret_file }}
{{- fail (printf "settings: without TLS, the chart sets secret_file itself. Remove it, and use the key cluster-secret of the Secret %s" (include "kvnode.keySecret" .)) }}
{{- end }}
{{- $disks := list }}
{{- range .Values.valueDisks }}
{{- if has .name $disks }}
{{- fail (printf "valueDisks has the name %s twice. Give each disk its own" .name) }}
{{- end }}
{{- $disks = append $disks .name }}
{{- end }}
{{- with .Values.backup }}
{{- if and (hasPrefix "/" .target) (not .claim) }}
{{- fail "backup.target is a directory, so it needs backup.claim: the volume claim to mount at /backup" }}
{{- end }}
{{- if and (not .target) (or .claim .filesSecret .envSecret .keep) }}
{{- fail "backup.target is empty, so there would be no backups. Set it, or remove the other values of backup" }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses Secrets that lack a key. A missing Secret passes: it may come with the release, and NOTES.txt shows how to create it. */}}
{{- define "kvnode.checkSecrets" }}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- if not .Values.tls.secret }}
{{- $name := include "kvnode.keySecret" . }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace $name }}
{{- if and $secret (not (dig "data" "cluster-secret" "" $secret)) }}
{{- $add := printf `echo "stringData: {cluster-secret: '$(openssl rand -hex 32)'}" | %s patch secret %s --patch-file=/dev/stdin` $kubectl $name }}
{{- fail (printf "the Secret %s has no cluster-secret, with which nodes without TLS prove who they are. Set tls.secret, or run:\n\n    %s" $name $add) }}
{{- end }}
{{- end }}
{{- if and .Values.backup.target .Values.backup.encrypt }}
{{- $name := include "kvnode.backupSecret" . }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace $name }}
{{- if and $secret (not (dig "data" "key" "" $secret)) }}
{{- $add := printf `echo "data: {key: $(openssl base64 -A -in backup.key)}" | %s patch secret %s --patch-file=/dev/stdin` $kubectl $name }}
{{- fail (printf "the Secret %s has no key to encrypt the backups. If the target has plain backups, choose a new one, or set backup.encrypt=false. For a key, run this, and keep a copy of backup.key:\n\n    %s\n    %s" $name (include "kvnode.newBackupKey" .) $add) }}
{{- end }}
{{- end }}
{{- end }}

{{/* A command that never overwrites a key: its backups would be lost. */}}
{{- define "kvnode.newBackupKey" -}}
[ -e backup.key ] || (umask 077; openssl rand -hex 32 >backup.key)
{{- end }}

{{/*
Refuses changes that do not fit what exists. `lookup` finds nothing in `helm template`. Kubernetes then still refuses
another `nodes`, because the claim templates, which cannot change, have that number.
*/}}
{{- define "kvnode.checkChange" }}
{{- $name := include "kvnode.name" . }}
{{- $replicas := include "kvnode.replicas" . | int }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $live }}
{{- $claims := $live.spec.volumeClaimTemplates }}
{{- $nodes := dig "metadata" "annotations" "kvnode/first-nodes" "" (first $claims) }}
{{- if not $nodes }}
{{- fail (printf "the StatefulSet %s is not from this chart. Delete it, which keeps its volumes, or choose another name for the release" $name) }}
{{- end }}
{{- if ne $nodes (toString .Values.nodes) }}
{{- fail (printf "this cluster began with nodes=%s, and that value must stay. For another size, set resizeTo=%v: see docs/helm.md" $nodes .Values.nodes) }}
{{- end }}
{{- $existing := dig "metadata" "annotations" "kvnode/volumes" "" $live }}
{{- $wanted := include "kvnode.volumes" . }}
{{- if ne $existing $wanted }}
{{- fail (printf "Kubernetes cannot change the volumes of a StatefulSet, here from %q to %q. Follow the steps under Volumes in docs/helm.md, which include `kubectl delete statefulset %s --cascade=orphan`" $existing $wanted $name) }}
{{- end }}
{{- if and (not .Values.resizeTo) (ne $replicas (int $live.spec.replicas)) (gt (int $live.spec.replicas) 0) }}
{{- fail (printf "this cluster has %v nodes, not %d. Set resizeTo=%v to keep them" $live.spec.replicas $replicas $live.spec.replicas) }}
{{- end }}
{{- $proof := .Values.tls.secret | empty | ternary "/etc/kvnode/s3/cluster-secret" "KVNODE_TLS_CERT" }}
{{- if and (gt (int $live.spec.replicas) 0) (gt (max $live.spec.replicas $replicas) 1) (not (contains $proof (toJson $live.spec.template))) }}
{{- fail (printf "the running nodes would refuse the new ones: all must turn TLS or the cluster secret on together. First run `kubectl scale statefulset %s --replicas=0`, and wait until the pods have ended" $name) }}
{{- end }}
{{- else if and (gt $replicas 1) (not .Values.resizeTo) }}
{{- $first := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-1" $name) }}
{{- $second := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-2" $name) }}
{{- $third := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-3" $name) }}
{{- if and $first (not $second) (not $third) }}
{{- fail (printf "only node 1 has a volume, data-%s-1, so nodes 2 and 3 could begin an empty cluster. Set nodes=1, and then resizeTo=3" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Refuses an upgrade that could stop the majority. With the policy Parallel, Kubernetes replaces pod 3 even if pod 1 is down.
Reads the pods themselves: during a change of the volumes, they run without a StatefulSet.
*/}}
{{- define "kvnode.checkPods" }}
{{- $name := include "kvnode.name" . }}
{{- $replicas := include "kvnode.replicas" . | int }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $isCluster := gt (dig "spec" "replicas" 0 $live | int) 1 }}
{{- $unready := list }}
{{- range $node := list 1 2 3 }}
{{- $podName := printf "%s-%d" $name $node }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
{{- $isReady := false }}
{{- if and $pod (not $pod.metadata.deletionTimestamp) }}
{{- $isCluster = or $isCluster (and (not $live) $.Release.IsUpgrade (gt $node 1)) }}
{{- range dig "status" "conditions" list $pod }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- end }}
{{- if and $isCluster $isReady (gt $node $replicas) }}
{{- fail "nodes 2 and 3 are still members, so node 1 alone would have no majority. First run `kvadmin cluster remove-node` for each: see docs/helm.md" }}
{{- end }}
{{- if and (not $isReady) (le $node $replicas) }}
{{- $unready = append $unready $podName }}
{{- end }}
{{- end }}
{{- if and $isCluster $unready (ne (int .Values.allowUnreadyInRevision) .Release.Revision) }}
{{- fail (printf "not ready: %s. An upgrade could stop a further pod, and with it the majority. Wait until all pods are ready. If this upgrade is the remedy, accept an outage with --set allowUnreadyInRevision=%d" (join ", " $unready) .Release.Revision) }}
{{- end }}
{{- end }}

{{/* Names of the running pods that lack a value disk, separated by blanks. */}}
{{- define "kvnode.podsWithoutDisk" }}
{{- $pods := list }}
{{- range $node := list 1 2 3 }}
{{- with lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "kvnode.name" $) $node) }}
{{- $pod := . }}
{{- range $.Values.valueDisks }}
{{- if not (contains (printf `"claimName":"values-%s-%s"` .name $pod.metadata.name) (toJson $pod.spec.volumes)) }}
{{- $pods = append $pods $pod.metadata.name }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- uniq $pods | join " " }}
{{- end }}

{{/* The volumes as the values spell them. In a claim template, Kubernetes writes 1024Gi as 1Ti. */}}
{{- define "kvnode.volumes" }}
{{- printf "data %s %s" .Values.storage.size (.Values.storage.storageClass | default "") | trim }}
{{- range .Values.valueDisks }}, {{ printf "%s %s %s" .name .size (.storageClass | default "") | trim }}{{ end }}
{{- end }}
