# See docs/operating/kubernetes.md.

image:
  # Required: where you have pushed the image of the Containerfile.
  repository: ""
  # The chart's appVersion if empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of nodes: at least 3, or 0 to stop the cluster. Drain and remove a node before you lower it.
replicas: 3

tls:
  # Required unless `insecure` is set: the Secret with ca.crt and ca.key from `troupe init`.
  secret: ""
  # Further names in every node's certificate, such as that of a load balancer.
  hosts: []

# Run without TLS. Anyone who can reach a pod can then read, change and destroy all data.
insecure: false

# Each pod's volume. Kubernetes does not let an upgrade change these.
storage:
  size: 100Gi
  # The default class if empty.
  className: ""

# A node sizes itself for the CPU request and the memory limit.
resources:
  requests:
    cpu: 2
    memory: 8Gi
  limits:
    memory: 8Gi

# The text of troupe.toml. A change restarts the pods in turn.
config: ""

# Ports for TiKV's clients: tidb, v1-txn, v1-raw or v2. The cluster reads this when it is created.
# Later, also change cluster.tikv-listeners with `troupe ctl config set`.
tikvListeners: [tidb]

# How long a pod that is deleted keeps serving while Regions need it.
stopWaitSeconds: 1800

# Numbers of the pods whose node must not start, so that you can work on their volumes.
held: []

spread:
  # Never put two pods on one machine.
  requireMachines: true
  # Leave a pod pending rather than fill the zones unevenly. Every machine then needs a zone label.
  requireZones: false

# The suffix of the names in the cluster's DNS.
clusterDomain: cluster.local

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise every start would visit every file.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# These go into the pods as they are.
env: []
volumes: []
volumeMounts: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
