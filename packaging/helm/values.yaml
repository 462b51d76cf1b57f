# Required: the image of packaging/Dockerfile, with its tag.
image: ""
imagePullSecrets: []

# More than one shard needs clusterEnabled. Read the README before you change either value.
shards: 1
# Divide the keys into hash slots. Clients must then support Redis Cluster.
clusterEnabled: false
# 3, or 1 without failover. An upgrade cannot change this value.
nodesPerShard: 3

# The end of the nodes' names, after `.svc`. The nodes store their names, so an upgrade cannot change this value.
clusterDomain: cluster.local

# Further options of idemd: see docs/reference/options.md.
options: {}
# The server derives maxmemory and its buffers from the memory limit.
resources:
  requests: {cpu: 1, memory: 4Gi}
  limits: {memory: 4Gi}
# Each node's volume. The README says how to grow it.
storage:
  size: 50Gi
  # Empty means the default class.
  className: ""
# A cluster's pod becomes ready no sooner than this after its start, although its node already serves. An update or a drain thus
# pauses after each node, until DNS caches have dropped the node's old IP address.
minReadySeconds: 30

# The values of this block apply to all pods.
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# These rules are added to the chart's own, which keep the nodes on different machines.
affinity: {}
priorityClassName: ""
# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
extraVolumes: []
extraVolumeMounts: []

# Admits only the release's own pods, and these lists of NetworkPolicy peers.
networkPolicy:
  enabled: false
  # To the nodes' client port and to the gateway, such as [{podSelector: {matchLabels: {app: shop}}}].
  clients: []
  # To the metrics ports.
  monitoring: []

# Each user's ACL rules: see docs/guides/security.md. The chart generates the passwords. A change restarts the nodes one by one.
users:
  app: >-
    ~* +idem +idemscan +ping +echo +select +time +info +role +sentinel +client|id +client|setname +client|setinfo
    +cluster|slots +cluster|shards +cluster|nodes +cluster|info +command
    +subscribe +psubscribe &+* &[-+]sdown &[-+]odown &switch-master &+slave &+sentinel &+slave-reconf-done &__Booksleeve_MasterChanged
  gateway: ~idem:http:* +idem +ping +info +select +sentinel +client|setinfo +cluster|slots
  operator: ~* &* +@all -@write +idem -debug -idemrepl
  replica: +idemrepl
# The step of each user whose password is being rotated, such as {app: add}: see the README.
rotation: {}
# Your own Secret, instead of `users`. Its keys are users.acl and cluster.secret. The gateway also needs gateway.password,
# the backup replica.password, and the Job of clusterEnabled operator.password.
existingSecret: ""
# A Secret with tls.crt, tls.key and ca.crt. It turns on mutual TLS for clients and nodes.
tlsSecret: ""
# A Secret with the same keys for the gateway, the backup and the Job. With the nodes' key, they could pose as a node.
clientTlsSecret: ""

# The login for backup.upload and restore.from.
bucket:
  # A Secret with environment variables, such as AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  # A service account with a cloud role.
  serviceAccountName: ""

# One `walctl fetch` for each shard: see docs/guides/backup.md.
backup:
  enabled: false
  renewAfter: 1d
  # A URL such as s3://idemd-copies/payments. With clusterEnabled, each shard appends /shard-N.
  upload: ""
  uploadEvery: 5m
  uploadKeep: 7d
  # When a CronJob reads the whole backup.
  verifySchedule: "17 3 * * *"
  # Each shard's --new-log, such as {"0": "ID"}. Only a backup that has stopped and names this value needs it. It may stay.
  newLog: {}
  # Each backup's volume.
  storage:
    size: 100Gi
    className: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}

# Gives empty nodes their log: a backup, or without `from` a first log, which runs every retry again. See the README.
restore:
  # The URL of backup.upload, pvc/CLAIM for a backup's volume, or a path in the first node's pod.
  # A separate pod reads a claim, and also mounts the first node's volume. If it cannot attach that, delete the first node's pod.
  # A list has the exact source of each shard.
  from: ""
  # Required: the UTC date of the install, as YYYY-MM-DD. On other days, empty nodes join their cluster or wait. It may stay.
  date: ""
  # An earlier moment, such as 2027-01-31T14:05:00Z.
  toTime: ""
  # The --yes that the restore's log asks for. Without it, the restore only previews a loss, as that of toTime.
  acceptLoss: false

gateway:
  enabled: false
  replicas: 2
  # Options of idem-gateway. It requires these four:
  # {upstream: "http://shop:3000", namespace: shop, scope: fixed=shop, principal: "auth-url=http://shop:3000/whoami"}
  options: {}
  resources:
    requests: {cpu: 250m, memory: 256Mi}

# This needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
