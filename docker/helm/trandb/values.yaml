# The manual is docs/operating/kubernetes.md.

# Required: the image that docker/Dockerfile builds, with a tag or digest, in a registry of yours.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Number of pods. Change it with `helm upgrade`: `kubectl scale` moves no data.
nodes: 3
# 3, 5, 7 or 9, and at most as many as nodes.
replicasPerShard: 3
# With 0 a new cluster has one shard, and an existing one keeps its shards. More nodes than replicas need more shards.
# They can only be doubled: 2, 4, 8 and so on. Upgrade with `--wait`, so that the pods are updated before the splits.
shards: 0
# Patterns such as tenant/*/: see docs/operating/partitions.md. They count at the installation, or at the first doubling
# of a single shard, and never change afterwards.
partitions: []

# always, everysec or never: see docs/operating/durability.md.
fsync: always

# The volume of each pod. It needs three times the stored data plus 100 MiB.
storage:
  size: 10Gi
  # Empty for the default class.
  className: ""

# The server stores data in 75 % of the memory limit. A CPU limit would delay Raft's heartbeats.
resources:
  requests:
    cpu: 1
  limits:
    memory: 2Gi

# More variables of the server, such as `TRANDB_HOLD_VERSION: "true"`.
env: {}

# Time that a stopping pod keeps serving, until the Service has dropped it.
drainDelaySeconds: 5
# Time that a pod may take to load its data. Allow a minute for each 3 GiB of memory on a volume of 125 MiB/s.
startupMinutes: 30

# With OnDelete an upgrade restarts no pod, and a pod that you delete returns with the new values.
updateStrategy: RollingUpdate

# Whether the nodes also listen on IPv6. Required where pods have no IPv4 address, or IPv6 is the first family.
ipv6: false

spread:
  # Switch it off only for a trial with fewer hosts than pods.
  onePodPerHost: true
  # DoNotSchedule enforces an even spread. It requires a zone label on the hosts.
  zones: ScheduleAnyway
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
clusterDomain: cluster.local

service:
  type: ClusterIP
  annotations: {}

# The policy closes the peer port to everything but the nodes.
networkPolicy:
  enabled: true
  # Entries of a policy's `from` that may reach the client port. Empty admits all.
  clients: []

# Name of an existing Secret with the keys `admin-token` and `peer-secret`, each of at least 16 random characters.
# If empty, the chart generates the Secret FULLNAME-credentials, which `helm template` cannot do.
# `tokensSecret` or `tls.clientSecret` replaces the token, and `tls.peerSecret` replaces the peer secret.
credentialsSecret: ""
# Whether the nodes do without that token, and serve every client under any host name.
insecure: false
# Whether the nodes also accept peers without the secret or TLS, so that a running cluster can adopt or change either.
allowPlainPeers: false

# Names of existing Secrets with the keys tls.crt, tls.key and ca.crt.
tls:
  # HTTPS for clients. The certificate names FULLNAME.NAMESPACE.svc, *.FULLNAME-nodes.NAMESPACE.svc.cluster.local,
  # and localhost for `kubectl port-forward`.
  serverSecret: ""
  # Mutual TLS: clients need a certificate of this ca.crt. Jobs and Prometheus present this tls.crt.
  clientSecret: ""
  # TLS between the nodes.
  peerSecret: ""
  # A DNS name that only the certificate of peerSecret has, such as peer.FULLNAME.NAMESPACE.internal.
  # If empty, each certificate of that ca.crt passes as a node.
  peerName: ""

# Name of an existing Secret with the keys `tokens` (the server's file), `admin-token` (for jobs)
# and `metrics-token` (for the ServiceMonitor).
tokensSecret: ""

# Adds the Deployment FULLNAME-admin, whose pod has the credentials of the jobs. With TLS or `tokensSecret`,
# `kubectl exec` runs `trandb` commands there, such as a restore.
adminPod: false

# The hook that changes the replicas, and moves all data off the pods that an upgrade or a rollback deletes.
# `enabled` also covers the hook that doubles the shards, and the one that refuses a rollback while a pod below the
# highest is not ready.
shrinkHook:
  enabled: true
  waitMinutes: 30

backup:
  enabled: false
  schedule: "17 */6 * * *"
  # The upload's $DESTINATION, such as s3://bucket/trandb. The chart deletes nothing there.
  # A bucket that expires objects by age also deletes the newest backup, once the uploads have stopped.
  destination: ""
  # An existing account that may write to the destination.
  serviceAccountName: ""
  # The container that stores the verified backup, $FILE.
  upload:
    # Required: an image for the command, such as that of the AWS command line.
    image: ""
    command: [sh, -c, 'aws s3 cp --only-show-errors "$FILE" "$DESTINATION/$(date -u +%FT%H.%M.%SZ).backup"']
    envFrom: []

# Resources of the containers of the hooks, the backup and the admin pod.
jobResources:
  requests:
    cpu: 100m
  limits:
    memory: 512Mi

# Requires the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  # The label `job`, which must start with "trandb". If empty, FULLNAME-nodes, after "trandb-" if necessary.
  # The dashboard tells databases apart only by this label.
  job: ""
  labels: {}
