# Three nodes of kvnode. Needs Kubernetes 1.28 or later, and the image of deploy/Dockerfile.
# Clients use http://kvnode-client:7400. The store is closed, and the pods wait for this Secret:
#
#     kubectl create secret generic kvnode-s3 --from-literal=access-key=app --from-literal=buckets=shop \
#         --from-literal=secret-key="$(openssl rand -hex 16)" --from-literal=cluster-secret="$(openssl rand -hex 32)"
#
# Nodes prove who they are with cluster-secret. It gives all rights, so give applications only access-key and secret-key.
# Without TLS, as here, data and tokens can be read on the network: see docs/security.md.
# With TLS, the probes below need `scheme: HTTPS`.
#
# `kubectl apply` restarts no pod. After a change, such as a new image, replace them while the cluster is healthy:
#
#     for n in 1 2 3; do
#         until kubectl exec kvnode-$n -- kvadmin cluster health; do sleep 5; done
#         kubectl delete pod kvnode-$n
#     done
#
# To add a value disk, see "Without Helm" in docs/helm.md.
apiVersion: v1
kind: Service
metadata:
  name: kvnode
  labels: {app: kvnode}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: kvnode}
  ports:
    - {name: kvnode, port: 7400}
    - {name: http, port: 7480}
---
# The Service for clients: it has only the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvnode-client
  labels: {app: kvnode}
spec:
  selector: {app: kvnode}
  ports:
    - {name: kvnode, port: 7400}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvnode
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: kvnode}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvnode
spec:
  serviceName: kvnode
  replicas: 3
  # The first pod is kvnode-1, because node numbers begin with 1.
  ordinals: {start: 1}
  # A node is ready only when a majority runs, so the first one must not be waited for.
  podManagementPolicy: Parallel
  # With that policy, a rolling update would stop pod 3 even if pod 1 is down, and so the majority.
  # The null removes the default of an existing StatefulSet, which Kubernetes refuses beside OnDelete.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  selector:
    matchLabels: {app: kvnode}
  template:
    metadata:
      labels: {app: kvnode}
    spec:
      # At least the time that a node needs to stop; see TimeoutStopSec in deploy/debian/kvnode.service.
      terminationGracePeriodSeconds: 90
      # Kubernetes would set variables such as KVNODE_CLIENT_PORT, which look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 740
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: kvnode}
      initContainers:
        # A volume may have its data at the root, as with the defaults of the image. The link keeps that data in use.
        # Segments count, too: a node that has lost CURRENT must report the damage, and not start empty.
        - name: link-data
          image: kvnode:0.1.0
          command:
            - sh
            - -ec
            - |
              cd /var/lib/kvnode
              for file in CURRENT *.seg; do
                if [ -e "$file" ] && [ ! -e data ]; then ln -s . data; fi
              done
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvnode}
        # Prints the remedy for a missing cluster secret. Kubernetes repeats it until the Secret has one.
        - name: check-secret
          image: kvnode:0.1.0
          command:
            - sh
            - -ec
            - |
              [ ! -s /etc/kvnode/secret/cluster-secret ] || exit 0
              cat >&2 <<'END'
              Nodes without TLS need cluster-secret in the Secret kvnode-s3. Create the Secret as kubernetes.yaml shows, or run:
              kubectl patch secret kvnode-s3 --patch "stringData: {cluster-secret: '`openssl rand -hex 32`'}"
              END
              exit 2
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          volumeMounts:
            - {name: secret, mountPath: /etc/kvnode/secret, readOnly: true}
      containers:
        - name: kvnode
          image: kvnode:0.1.0
          command:
            - sh
            - -ec
            - |
              # [::] serves both families, but a kernel without IPv6 refuses it.
              case $POD_IPS in *:*) any='[::]' ;; *) any=0.0.0.0 ;; esac
              exec kvnode --listen="$any:7400" --http="$any:7480" "$@"
            - kvnode
          env:
            - name: POD_IPS
              valueFrom: {fieldRef: {fieldPath: status.podIPs}}
            - name: KVNODE_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Below the root of the volume: kind and k3s give the root mode 0777, which a node refuses.
            - name: KVNODE_DATA_DIR
              value: /var/lib/kvnode/data
            # Names that requests without a signature or a token may use. Add the name of your Ingress.
            - name: KVNODE_WEB_HOSTS
              value: "kvnode-client,kvnode-client.$(NAMESPACE),kvnode-client.$(NAMESPACE).svc,\
                kvnode-client.$(NAMESPACE).svc.cluster.local,\
                kvnode,kvnode.$(NAMESPACE),kvnode.$(NAMESPACE).svc,kvnode.$(NAMESPACE).svc.cluster.local"
            - name: KVNODE_SECRET_FILE
              value: /etc/kvnode/secret/cluster-secret
            - name: KVNODE_S3_ACCESS_KEY
              valueFrom: {secretKeyRef: {name: kvnode-s3, key: access-key}}
            - name: KVNODE_S3_SECRET_KEY
              valueFrom: {secretKeyRef: {name: kvnode-s3, key: secret-key}}
            - name: KVNODE_S3_BUCKETS
              valueFrom: {secretKeyRef: {name: kvnode-s3, key: buckets, optional: true}}
          args:
            - --insecure-plaintext
            - --advertise=$(POD).kvnode.$(NAMESPACE).svc:7400
            # For more than three nodes: when the first three run, replace this flag by
            # --join=kvnode-1.kvnode:7400,kvnode-2.kvnode:7400,kvnode-3.kvnode:7400, then raise `replicas`.
            - --initial-cluster=1=kvnode-1.kvnode.$(NAMESPACE).svc:7400,2=kvnode-2.kvnode.$(NAMESPACE).svc:7400,3=kvnode-3.kvnode.$(NAMESPACE).svc:7400
          ports:
            - {name: kvnode, containerPort: 7400}
            - {name: http, containerPort: 7480}
          # A node answers when it has read its log.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          # Fails until a restarted node has caught up. So a drain stops the next pod only then.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: "1", memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvnode}
            - {name: scratch, mountPath: /tmp}
            - {name: secret, mountPath: /etc/kvnode/secret, readOnly: true}
      volumes:
        # `kvadmin restore --prefix` keeps the tables of a backup here.
        - {name: scratch, emptyDir: {}}
        - name: secret
          secret:
            secretName: kvnode-s3
            items: [{key: cluster-secret, path: cluster-secret}]
            defaultMode: 288 # 0440
            # Otherwise check-secret would not start.
            optional: true
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
