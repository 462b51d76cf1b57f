# Required: the image of packaging/Dockerfile, with its tag.
image: ""
imagePullSecrets: []

# More than one shard needs clusterEnabled. Read the README before you change either value.
shards: 1
# Divide the keys into hash slots. Clients must then support Redis Cluster.
clusterEnabled: false
# 3, or 1 without failover. An upgrade cannot change this value.
nodesPerShard: 3

# Further options of idemd: see docs/reference/options.md.
options:
  # Leave a quarter of the memory limit free.
  maxmemory: 3gb
resources:
  requests: {cpu: 1, memory: 4Gi}
  limits: {memory: 4Gi}
# Each node's volume. An upgrade cannot change these values.
storage:
  size: 50Gi
  # Empty means the default class.
  className: ""
nodeSelector: {}
tolerations: []
# A rolling update pauses this long after each node, so that DNS caches drop the node's old IP address.
minReadySeconds: 30

# Each user's ACL rules: see docs/guides/security.md. The chart generates the passwords.
users:
  app: >-
    ~* +idem +ping +echo +select +time +info +role +sentinel +client|id +client|setname +client|setinfo +client|durability
    +cluster|slots +cluster|shards +cluster|nodes +cluster|info +command
    +subscribe +psubscribe &+* &[-+]sdown &[-+]odown &switch-master &+slave &+sentinel &+slave-reconf-done &__Booksleeve_MasterChanged
  gateway: ~idem:http:* +idem +ping +info +select +sentinel +client|setinfo +cluster|slots
  operator: ~* &* +@all -@write +idem -debug -idemrepl
  replica: +idemrepl
# Your own Secret, instead of `users`. Its keys are users.acl, cluster.secret, operator.password and gateway.password.
# The backup also needs replica.password.
existingSecret: ""
# A Secret with tls.crt, tls.key and ca.crt. It turns on mutual TLS for clients and nodes.
tlsSecret: ""

# One `walctl fetch` for each shard: see docs/guides/backup.md.
backup:
  enabled: false
  renewAfter: 1d
  # Each shard's --new-log, such as {"0": "ID"}. It may stay after the new backup has begun.
  newLog: {}
  # Each backup's volume. An upgrade cannot change these values.
  storage:
    size: 100Gi
    className: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}

gateway:
  enabled: false
  replicas: 2
  # Options of idem-gateway. It requires upstream, namespace, principal and scope.
  options: {}
  resources:
    requests: {cpu: 250m, memory: 256Mi}

# This needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
