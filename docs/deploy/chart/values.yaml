# The image that the Dockerfile builds, with its registry and tag.
image: dynacache:0.17.0
imagePullSecrets: []

# Objects are named RELEASE-dynacache, or RELEASE-ALIAS if the chart is a dependency with an alias. The first value
# replaces the second part, and the other the whole name. Another name means new Secrets and empty volumes.
nameOverride: ""
fullnameOverride: ""

# Three or more, or 0 to stop the cluster. Lower it by one at a time, and then run `dynacache cluster remove`.
# After 0, return to the number that you had.
replicas: 3

# A node uses up to one core. Unless you set requests.memory, Kubernetes reserves the whole memory limit.
resources:
  # If `cpu` is empty, `helm upgrade` keeps what the pods have. Everything else gives 250m.
  requests: {cpu: ""}
  # Set `memory` here in production. Without it, `helm upgrade` keeps what the pods have. `helm install` gives 768Mi,
  # or 2Gi if you set requests.memory or reinstall a release of 0.11.0. `helm template` and Argo CD cannot tell
  # whether a release is new, and give 2Gi.
  limits: {}

# How much of that limit a node fills, as its --memory. Take 75% for very large values. A size also works.
memory: 85%

# Answer reads in the caller's zone. Every write then waits for all healthy owners. A pod takes its zone from its label
# topology.kubernetes.io/zone at its first start. Kubernetes adds that label by default from 1.35.
localReads: false

# Kubernetes does not allow changing these in an existing StatefulSet. To enlarge the volumes:
# 1. Raise the size in each claim, as with `kubectl edit pvc data-dynacache-0`. The storage class must allow that.
# 2. Run `kubectl delete statefulset dynacache --cascade=orphan`, which keeps the pods.
# 3. Run `helm upgrade` with `--set persistence.size=SIZE`, without the checks that precede other upgrades.
persistence:
  # Without volumes, the cache is in memory only, and loses its data when all pods stop.
  enabled: true
  # About four times the memory limit.
  size: 8Gi
  # Empty for the default class.
  storageClass: ""

# Names of your own Secrets. Helm creates those that you leave empty, unless they exist.
# Name all three for Argo CD, or another tool that renders the chart without access to the cluster.
# With `helm template | kubectl apply`, you can instead add --no-hooks after the first run. Flux needs neither.
existingSecrets:
  # With the key `secret`.
  cluster: ""
  # With `tls.crt`, `tls.key` and `ca.crt`. The certificate needs the names *.NAME-nodes.NAMESPACE.svc,
  # NAME-nodes.NAMESPACE.svc and NAME.NAMESPACE.svc, and any other that clients use. NAME is that of the StatefulSet.
  tls: ""
  # With `tokens.toml`, from `dynacache tokens create --file`. The ServiceMonitor needs a read token in `prometheus`.
  tokens: ""

# With false, there is no Secret of tokens, only those of `dynacache tokens create`. That needs volumes.
tokensFile: true

readiness:
  # With true, a pod that reaches under half of the ring leaves the Service, unless the others have stopped cleanly.
  # Its values may be old. But two crashes among three pods then empty the Service, although the last has every key.
  requireMajority: false

# The Service for clients. The chart's certificate has only names inside Kubernetes, so outside clients need your own.
service:
  # Or NodePort, or LoadBalancer.
  type: ClusterIP
  # PreferClose keeps connections in the client's zone while a pod there is ready, from Kubernetes 1.31.
  # From 1.34, its name is PreferSameZone, and PreferSameNode also works. Empty for any pod.
  # Leave it empty if Python clients reach only the Service, because they need a connection to every pod.
  trafficDistribution: ""
  annotations: {}

# For the Prometheus Operator. The labels are those by which your Prometheus selects such objects.
serviceMonitor:
  enabled: false
  labels: {}
# The alerting rules. They cover every dynacache cluster that the Prometheus scrapes, so one release is enough.
prometheusRule:
  enabled: false
  labels: {}

podLabels: {}
podAnnotations: {}

# An existing service account. The pods do not call Kubernetes, and do not mount its token.
serviceAccount:
  name: ""

podSecurityContext:
  runAsNonRoot: true
  # OpenShift assigns these three itself. Set each to "" to leave it out. Helm 4 ignores a parent chart's null.
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# That of the container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

priorityClassName: ""
nodeSelector: {}
tolerations: []
# With `required`, a pod stays pending rather than share a machine with another.
antiAffinity: preferred
# A podAntiAffinity here replaces that of `antiAffinity`. Other kinds are added to it.
affinity: {}
# These replace the default, which spreads the pods over zones if it can. The default labelSelector is the pods' own.
topologySpreadConstraints: []

# Further flags of `dynacache serve`, such as --fsync=always.
extraArgs: []
# Further environment variables, each with `name`, and `value` or `valueFrom`.
extraEnv: []
