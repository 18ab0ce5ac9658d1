# values.schema.json refuses unknown keys. `helm get values` shows those of a release; pass them corrected with -f.

# The image that you have built from deploy/Containerfile (docs/layouts/containers.md); default localhost/pgquorum:latest.
# Either a string, or a map with any of these keys. With a registry or repository, the default tag is the chart's
# appVersion. A map replaces a release's string as a whole, also with --reuse-values.
#   image: {registry: example.com, repository: pgquorum, tag: "0.10.0", digest: "sha256:...", pullPolicy: Always}
image:
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# 1 to 7. Change it only with `helm upgrade`, which removes members from the cluster before their pods stop.
# With fewer than 3 there is no failover, and an update or an eviction stops the database.
replicas: 3

# These count only at the first start. The user is a superuser; `major` defaults to the image's newest version.
user: app
database: app
major: ""
# First-start scripts by file name. They run as the superuser, so begin with SET ROLE for the application's tables:
# {"1.sql": "set role app_owner; create table ..."}
initScripts: {}

# A Secret with the keys `cluster` (at least 32 random characters) and `password` (the superuser's).
# Without it, one is generated.
existingSecret: ""
# Lets the volumes of a former release start with another `cluster` (docs/layouts/containers.md#a-lost-or-leaked-secret).
# It counts only for `helm install` and for tools that only render the chart. Set it back afterwards.
newSecret: false

# The application's role, which owns `database` and is no superuser. The first start creates it, before `initScripts`.
# The Secret RELEASE-owner has the keys uri, host, port, dbname, username and password.
# To change the password, run ALTER ROLE and change that key; the next `helm upgrade` rewrites the URI.
# `helm rollback` restores the Secret of that revision, but not the role's password.
# An existing cluster gets no owner. There, `pgquorum database create NAME` adds a database with one.
owner:
  enabled: true
  # Default app_owner
  name: ""
  # Default a generated one. With `existingSecret` above, none is generated: there is an owner only if you set this
  # or the next value.
  password: ""
  # Your own Secret with the key `password`, in place of RELEASE-owner. The chart then writes no URI.
  existingSecret: ""

# Merged over every member's configuration file, such as {postgresql: {parameters: {work_mem: 16MB}}}.
# A change replaces the pods one by one.
# For strict mode in a new cluster: {bootstrap: {dcs: {synchronous_mode_strict: true}}}.
settings: {}
# Further variables of the members (docs/reference/configuration.md#containers)
extraEnv: []

# A StatefulSet cannot change these later.
storage:
  size: 10Gi
  class: ""

# shared_buffers and its relatives follow from the memory limit at the first start.
# Set no CPU limit: it can get a busy primary fenced.
# An empty memory request is the same as the limit. It is 1Gi without a limit, and in a release that was installed
# before 0.4.0. A tool that only renders the chart cannot recognize such a release, so set the request there.
resources:
  requests: {cpu: 250m, memory: ""}
  limits: {memory: 1Gi}
sidecarResources:
  requests: {cpu: 10m, memory: 16Mi}

# required: each member needs a node of its own. preferred: members share a node if they must, and are lost with it.
antiAffinity: required
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Labels for the chart's objects and the members' pods
commonLabels: {}
podSecurityContext:
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999

# Also in the sidecar for backups: a shared repository, or the CA of an S3 server.
extraVolumes: []
extraVolumeMounts: []

service:
  type: ClusterIP
  annotations: {}
clusterDomain: cluster.local

# Restricts connections to the members, if the cluster's network plugin enforces it. The members and the chart's hooks
# are always admitted, and outgoing connections are not restricted. The lists have the form of a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  # Port 5432, besides this namespace's pods with the label `pgquorum/client: RELEASE`. Clients of a LoadBalancer or
  # NodePort need an ipBlock. Example: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}}]
  clients: []
  # Port 8008: the metrics, the dashboard and the REST API. The default admits the pods of all namespaces, [] none.
  metrics: [{namespaceSelector: {}}]

backup:
  # The options of `pgquorum backup setup`, such as {repository: "s3://bucket/path", s3-endpoint: HOST, keep: 14d}.
  # `true` gives an option without a value. A repository other than S3 needs a volume in `extraVolumeMounts`.
  options: {}
  # A Secret with the keys `s3-key` and `s3-secret`, and `passphrase` for an encrypted repository
  existingSecret: ""

metrics:
  # The annotations prometheus.io/* on the pods
  annotations: true
  # A PodMonitor for the Prometheus Operator, with these labels
  podMonitor: false
  labels: {}
