{{- include "kvnode.checkValues" . }}
{{- include "kvnode.checkSecrets" . }}
{{- include "kvnode.checkChange" . }}
{{- include "kvnode.checkPods" . }}
{{- $replicas := include "kvnode.replicas" . | int }}
{{- $tls := .Values.tls }}
{{- $scheme := $tls.secret | empty | ternary "HTTP" "HTTPS" }}
{{- $addresses := list }}
{{- $members := list }}
{{- range $node := list 1 2 3 }}
{{- $addresses = printf "%s:7400" (include "kvnode.host" (list $ $node)) | append $addresses }}
{{- $members = printf "%d=%s" $node (last $addresses) | append $members }}
{{- end }}
{{- $valueDirs := list }}
{{- range .Values.valueDisks }}
{{- $valueDirs = printf "/mnt/kvnode/%s/values" .name | append $valueDirs }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvnode.metadata" (list . "") | nindent 2 }}
  annotations: {kvnode/volumes: {{ include "kvnode.volumes" . | quote }}}
spec:
  serviceName: {{ include "kvnode.name" . }}
  replicas: {{ $replicas }}
  # Node numbers begin with 1.
  ordinals: {start: 1}
  # A node is ready only when a majority runs, so the first one must not be waited for.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "kvnode.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kvnode.nodeLabels" . | nindent 8 }}
      annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" "kvnode") .Values.podAnnotations | toJson }}
    spec:
      {{- include "kvnode.pod" . | nindent 6 }}
      # At least the time that a node needs to stop; see TimeoutStopSec in deploy/debian/kvnode.service.
      terminationGracePeriodSeconds: 90
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "kvnode.nodeLabels" . | nindent 18 }}
      {{- end }}
      {{- if $valueDirs }}
      initContainers:
        # A node does not create these directories: on a machine, a missing one means that its disk is not mounted.
        - name: value-dirs
          {{- include "kvnode.container" . | nindent 10 }}
          command: {{ concat (list "mkdir" "-p" "-m" "700") $valueDirs | toJson }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- range .Values.valueDisks }}
            - {name: values-{{ .name }}, mountPath: /mnt/kvnode/{{ .name }}}
            {{- end }}
      {{- end }}
      containers:
        - name: kvnode
          {{- include "kvnode.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              # [::] serves both families, but a kernel without IPv6 refuses it.
              case $POD_IPS in *:*) any='[::]' ;; *) any=0.0.0.0 ;; esac
              export KVNODE_LISTEN="$any:7400" KVNODE_HTTP="$any:7480"
              {{- if and .Values.resizeTo (eq (int .Values.nodes) 1) }}
              # A directory that has run alone refuses KVNODE_JOIN. Each later one needs it, or it would serve an empty store.
              cd /var/lib/kvnode
              if [ ! -e data/CURRENT ]; then touch joins; sync joins .; fi
              if [ ! -e joins ]; then unset KVNODE_JOIN; fi
              {{- end }}
              exec kvnode
          env:
            - name: POD_IPS
              valueFrom: {fieldRef: {fieldPath: status.podIPs}}
            - name: KVNODE_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: KVNODE_ADVERTISE
              value: {{ include "kvnode.host" (list . "$(KVNODE_NODE_ID)") }}:7400
            - {name: KVADMIN_ENDPOINTS, value: $(KVNODE_ADVERTISE)}
            {{- if .Values.resizeTo }}
            # No node begins a cluster: an empty one waits for those that have the data.
            - name: KVNODE_JOIN
              value: {{ join "," $addresses }}
            {{- else if gt $replicas 1 }}
            - name: KVNODE_INITIAL_CLUSTER
              value: {{ join "," $members }}
            {{- end }}
            # Below the root of the volume: kind and k3s give the root mode 0777, which a node refuses.
            - {name: KVNODE_DATA_DIR, value: /var/lib/kvnode/data}
            {{- with $valueDirs }}
            - name: KVNODE_VALUE_DIRS
              value: {{ join "," . }}
            {{- end }}
            - name: KVNODE_WEB_HOSTS
              value: {{ include "kvnode.clientHosts" . }}
            - name: KVNODE_S3_ACCESS_KEY
              valueFrom: {secretKeyRef: {name: {{ include "kvnode.keySecret" . | quote }}, key: access-key}}
            - {name: KVNODE_S3_SECRET_KEY_FILE, value: /etc/kvnode/s3/secret-key}
            {{- with .Values.s3.buckets }}
            - {name: KVNODE_S3_BUCKETS, value: {{ include "kvnode.text" . }}}
            {{- end }}
            {{- if $tls.secret }}
            {{- $file := $tls.shared | ternary "tls" "node$(KVNODE_NODE_ID)" }}
            - {name: KVNODE_TLS_CERT, value: /etc/kvnode/tls/{{ $file }}.crt}
            - {name: KVNODE_TLS_KEY, value: /etc/kvnode/tls/{{ $file }}.key}
            - {name: KVNODE_TLS_CA, value: /etc/kvnode/tls/ca.crt}
            - {name: KVADMIN_TLS_CA, value: /etc/kvnode/tls/ca.crt}
            {{- else }}
            - {name: KVNODE_INSECURE_PLAINTEXT, value: "true"}
            # Also for a single node. Kubernetes would not restart it for a growth before the new nodes have joined it.
            - {name: KVNODE_SECRET_FILE, value: /etc/kvnode/s3/cluster-secret}
            {{- end }}
            {{- with include "kvnode.settings" (list "" .Values.settings) }}
            {{- trim . | nindent 12 }}
            {{- end }}
          {{- with .Values.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: kvnode, containerPort: 7400}
            - {name: http, containerPort: 7480}
          # A node answers when it has read its log.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          # Fails until a restarted node has caught up. So an update or a drain stops the next pod only then.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvnode}
            - {name: scratch, mountPath: /tmp}
            - {name: s3, mountPath: /etc/kvnode/s3, readOnly: true}
            {{- if $tls.secret }}
            - {name: tls, mountPath: /etc/kvnode/tls, readOnly: true}
            {{- end }}
            {{- range .Values.valueDisks }}
            - {name: values-{{ .name }}, mountPath: /mnt/kvnode/{{ .name }}}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        # `kvadmin restore --prefix` keeps the tables of a backup here.
        - {name: scratch, emptyDir: {}}
        - name: s3
          secret:
            secretName: {{ include "kvnode.keySecret" . | quote }}
            defaultMode: 288 # 0440
            items:
              - {key: secret-key, path: secret-key}
              {{- if not $tls.secret }}
              - {key: cluster-secret, path: cluster-secret}
              {{- end }}
        {{- if $tls.secret }}
        - name: tls
          secret:
            secretName: {{ quote $tls.secret }}
            defaultMode: 288 # 0440
            # By name, so that no pod gets ca.key if the Secret has it.
            items:
              - {key: ca.crt, path: ca.crt}
              {{- range $index := until ($tls.shared | ternary 1 $replicas) }}
              {{- $file := $tls.shared | ternary "tls" (printf "node%d" (add1 $index)) }}
              - {key: {{ $file }}.crt, path: {{ $file }}.crt}
              - {key: {{ $file }}.key, path: {{ $file }}.key}
              {{- end }}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  # Nothing here may depend on the version of the chart: Kubernetes refuses each change.
  volumeClaimTemplates:
    - metadata:
        name: data
        annotations: {kvnode/first-nodes: {{ quote .Values.nodes }}}
      {{- include "kvnode.claim" .Values.storage | nindent 6 }}
    {{- range .Values.valueDisks }}
    - metadata:
        name: values-{{ .name }}
      {{- include "kvnode.claim" . | nindent 6 }}
    {{- end }}
{{- if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kvnode.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kvnode.nodeLabels" . | nindent 6 }}
{{- end }}

{{- define "kvnode.claim" -}}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ .size }}}
{{- end }}
