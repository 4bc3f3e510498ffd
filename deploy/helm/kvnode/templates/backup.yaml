{{- if .Values.backup.target }}
{{- $backup := .Values.backup }}
{{- $endpoints := list }}
{{- range $index := include "kvnode.replicas" . | int | until }}
{{- $endpoints = printf "%s:7400" (include "kvnode.host" (list $ (add1 $index))) | append $endpoints }}
{{- end -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "kvnode.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # After wrong settings (2) or damage (6), another attempt does not help.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: {operator: In, values: [2, 6]}
      template:
        metadata:
          labels:
            {{- include "kvnode.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "kvnode.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "kvnode.container" . | nindent 14 }}
              command: [kvadmin, backup, run]
              env:
                # Always the same node first, at each size: the first backup of each node copies everything.
                - name: KVADMIN_ENDPOINTS
                  value: {{ join "," $endpoints }}
                - {name: KVADMIN_BACKUP_TARGET, value: {{ include "kvnode.text" $backup.target }}}
                - {name: KVADMIN_BACKUP_EVERY, value: {{ quote $backup.every }}}
                {{- range $period, $count := $backup.keep }}
                - name: {{ printf "KVADMIN_BACKUP_KEEP_%s" $period | trimSuffix "_last" | upper }}
                  value: {{ include "kvnode.text" $count }}
                {{- end }}
                - {name: KVADMIN_TOKEN_FILE, value: /etc/kvnode/backup/token}
                {{- if $backup.encrypt }}
                - {name: KVADMIN_KEY_FILE, value: /etc/kvnode/backup/key}
                {{- else }}
                - {name: KVADMIN_BACKUP_PLAIN, value: "true"}
                {{- end }}
                {{- if .Values.tls.secret }}
                - {name: KVADMIN_TLS_CA, value: /etc/kvnode/tls/ca.crt}
                {{- end }}
              {{- with $backup.envSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              resources: {{ toJson $backup.resources }}
              volumeMounts:
                - {name: files, mountPath: /etc/kvnode/backup, readOnly: true}
                {{- if .Values.tls.secret }}
                - {name: tls, mountPath: /etc/kvnode/tls, readOnly: true}
                {{- end }}
                {{- if $backup.claim }}
                - {name: target, mountPath: /backup}
                {{- end }}
          volumes:
            # Optional, so that a missing file fails the job with a message. A waiting pod would block all later jobs.
            - name: files
              secret:
                secretName: {{ include "kvnode.backupSecret" . | quote }}
                defaultMode: 288 # 0440
                optional: true
            {{- with .Values.tls.secret }}
            - name: tls
              secret:
                secretName: {{ quote . }}
                items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
            {{- with $backup.claim }}
            - name: target
              persistentVolumeClaim: {claimName: {{ quote . }}}
            {{- end }}
{{- end }}
