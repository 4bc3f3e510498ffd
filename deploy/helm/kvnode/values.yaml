# docs/helm.md has the steps. The chart creates no Secret. NAME below is the name of the release, with "-kvnode" added
# unless it has that word.

# Nodes at the first start: 1 or 3. Never change it afterwards.
nodes: 3
# Nodes from now on, to grow or shrink a cluster that has data: 1 or 3. Once it is set, keep it set.
resizeTo: null
# `helm upgrade` refuses while one of three pods is not ready. This revision of the release proceeds, and may cause an outage.
# The refusal prints the number. It holds for one upgrade, so a forgotten value does no harm.
allowUnreadyInRevision: null

image:
  repository: kvnode
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

s3:
  # Secret with `access-key` and `secret-key`, and without TLS also `cluster-secret`. Default: NAME-s3.
  secret: ""
  # Buckets to create.
  buckets: []

tls:
  # Secret with ca.crt, and with node1.crt, node1.key and so on for each node. Empty: no TLS.
  secret: ""
  # With true, all nodes use tls.crt and tls.key of that Secret, as cert-manager writes them.
  shared: false

# The volume for the data directory of each node. An empty class is the default one.
storage:
  size: 20Gi
  storageClass: ""
# Further volumes of each node, such as {name: d1, size: 4Ti, storageClass: hdd}: see docs/disks.md.
valueDisks: []

# Settings of docs/config.md, such as {log_level: debug, s3: {objects_only: true}}.
settings: {}
# Secret with further variables of the nodes, such as KVNODE_S3_WEBHOOKS or the credentials for cold.url.
envSecret: ""
# For files that the settings name, such as cold.key_file or tls.public_cert.
extraVolumes: []
extraVolumeMounts: []

# The Service NAME-client.
service:
  type: ClusterIP
  annotations: {}
  # Further names under which clients reach it, such as that of your Ingress.
  hosts: []

backup:
  # A URL such as s3://bucket/path, or with `claim` a directory below /backup. Empty: no backups.
  target: ""
  # An existing volume claim, which the job mounts at /backup.
  claim: ""
  # Secret with `token`, the token of an administrator, and `key`, which encrypts the backups. Default: NAME-backup-files.
  filesSecret: ""
  # With false, the job needs no key. Each reader of the target then has all data, and the secret keys of S3 users.
  encrypt: true
  # Secret with further variables of deploy/backup.env.example, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  schedule: "0 2 * * *"
  # The period of that schedule. After 1.5 periods without a backup, an alert fires.
  every: 1d
  # Such as {last: 3, daily: 7, weekly: 4, monthly: 12}. Empty: the job deletes no backup.
  keep: {}
  resources:
    requests: {cpu: 250m, memory: 256Mi}

monitoring:
  # A PodMonitor and a PrometheusRule for the Prometheus Operator. The rules cover all releases, so one release needs them.
  podMonitor: false
  alerts: false
  # Labels by which your Prometheus selects these two.
  labels: {}
  # A ConfigMap with the label grafana_dashboard, which the sidecar of Grafana loads.
  dashboard: false

resources:
  requests: {cpu: "1", memory: 1Gi}
# With false, nodes may share a machine, and then fail together.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
serviceAccountName: ""
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 740
  runAsGroup: 740
  fsGroup: 740
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
