# Nightly backup of the nodes of kubernetes.yaml. The job needs a key, and the token of an administrator:
#
#     [ -e backup.key ] || (umask 077; openssl rand -hex 32 >backup.key)
#     kubectl exec kvnode-1 -- kvadmin user add backup --role admin |
#         kubectl create secret generic kvnode-backup-files --from-file=token=/dev/stdin --from-file=key=backup.key
#
# Keep a copy of backup.key outside of this cluster: no backup can be restored without it. In a copy of
# backup.env.example, set the target, KVADMIN_KEY_FILE and KVADMIN_TOKEN_FILE. Then:
#
#     kubectl create secret generic kvnode-backup --from-env-file=backup.env
#     kubectl apply -f kubernetes-backup.yaml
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
