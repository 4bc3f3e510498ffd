# Nightly backup of the nodes of kubernetes.yaml. Fill in a copy of backup.env.example, and then:
#
#     kubectl create secret generic kvnode-backup --from-env-file=backup.env
#     kubectl apply -f kubernetes-backup.yaml
#
# The files that backup.env names in /etc/kvnode/backup come from a second Secret. The job needs the token of an
# administrator, and a key from `kvadmin key new`:
#
#     kubectl create secret generic kvnode-backup-files --from-file=token --from-file=key
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kvnode-backup
spec:
  # With another period, also set KVADMIN_BACKUP_EVERY.
  schedule: "0 2 * * *"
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
          # Not `app: kvnode`: the Services would send clients to this pod.
          labels: {app: kvnode-backup}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 740
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: kvnode:0.1.0
              command: [kvadmin, backup, run]
              env:
                # Always the same node first: the first backup of each node copies everything.
                - name: KVADMIN_ENDPOINTS
                  value: kvnode-3.kvnode:7400,kvnode-2.kvnode:7400,kvnode-1.kvnode:7400
              envFrom:
                - secretRef: {name: kvnode-backup}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              resources:
                requests: {cpu: 250m, memory: 256Mi}
              volumeMounts:
                - {name: files, mountPath: /etc/kvnode/backup, readOnly: true}
          volumes:
            - name: files
              secret: {secretName: kvnode-backup-files, optional: true, defaultMode: 0440}
