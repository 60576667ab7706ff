# Default values. docs/getting-started/kubernetes.md explains secrets, probes and rolling updates.
# Keys follow the common RabbitMQ chart where they mean the same.

# Refuse unknown keys, wrong types and values without effect. If false, Helm's notes warn about
# unknown keys and values without effect.
strictValues: false

global:
  # The storage class if persistence.storageClass is empty.
  storageClass: ""
  compatibility:
    openshift:
      # Leave the user and group ids to OpenShift: force, auto (if Helm finds its API) or disabled.
      adaptSecurityContext: disabled

image:
  # A released chart names the released image. Otherwise build docker/Dockerfile, and push the image
  # to a registry that the cluster can reach.
  repository: sluicemq
  tag: "0.7.0"
  pullPolicy: IfNotPresent
  # Secret names, as strings ([registry]) or objects ([{name: registry}]).
  pullSecrets: []

# The number of nodes: 1 for a standalone broker, 3 or more for a cluster that survives the loss of
# a node. When it changes, the cluster moves its replicas by itself.
replicaCount: 3

scaling:
  # How long each pod after the third delays its stop, to learn whether the cluster shrinks. It must
  # cover the time that Kubernetes takes to update a mounted ConfigMap.
  noticeSeconds: 90
  # The administrator that the job `check` logs in as, if not that of `auth`, and the Secret with its
  # password under auth.existingSecretPasswordKey.
  username: ""
  existingPasswordSecret: ""
  # The time limit of that job, and of a leaving pod's handover.
  timeoutSeconds: 3600

nameOverride: ""
fullnameOverride: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

auth:
  # The administrator that the first start creates. Later changes do not alter the stored user.
  username: user
  # If empty, the first installation generates a password and upgrades keep it. The password guest
  # needs service.type ClusterIP.
  password: ""
  # An existing Secret that holds the password, and the password's key in it. Use existing Secrets
  # with Argo CD or `helm template`, which cannot read back what was generated earlier.
  existingPasswordSecret: ""
  existingSecretPasswordKey: rabbitmq-password
  # The secret with which nodes authenticate each other (RabbitMQ's Erlang cookie).
  # If empty, the first installation generates one and upgrades keep it.
  erlangCookie: ""
  # An existing Secret that holds the cluster secret, and its key.
  existingErlangSecret: ""
  existingSecretErlangKey: rabbitmq-erlang-cookie
  # While the cluster secret is changed: the old one, or its key in existingErlangSecret. Setting or
  # removing it restarts the pods one at a time.
  previousErlangCookie: ""
  existingSecretPreviousErlangKey: ""
  tls:
    # Serve AMQPS and HTTPS in addition to the plain ports.
    enabled: false
    # A Secret with tls.crt and tls.key, mounted at /etc/sluicemq-tls. The broker reloads renewed
    # certificates. To verify clients, add ca.crt and name it in configuration.tls.client_authorities.
    existingSecret: ""

# The broker's configuration file; config/broker.yaml lists every key. A change restarts the pods
# one at a time.
configuration: {}
# Policy files by name, which must end in .yaml or .yml; config/policies.yaml lists every key. A
# change takes effect without a restart, within a second after Kubernetes has updated the mounted files.
policies: {}
#   orders.yaml: |
#     version: 2
#     vhosts:
#       /:
#         policies:
#           - {name: bounded, pattern: '^orders\.', definition: {max-length: 100000}}
# An existing Secret with the passwords and URIs that the policy files name. Each of its keys is a
# variable, for `password_env: KEY`, and a file, for `password_file: /etc/sluicemq-secrets/KEY`. Only
# a file takes a new value without a restart.
policySecret: ""

# Additional environment variables for the broker's container. Each replaces the chart's variable of
# the same name.
extraEnvVars: []
# Additional volumes of the pod, and their mounts in the broker's container: for example a private CA
# of a shovel or a login back end. The names data, configuration, policies and tls are taken.
extraVolumes: []
#   - {name: ldap-ca, secret: {secretName: ldap-ca}}
extraVolumeMounts: []
#   - {name: ldap-ca, mountPath: /etc/sluicemq-ldap, readOnly: true}

service:
  type: ClusterIP
  ports:
    amqp: 5672
    amqpTls: 5671
    manager: 15672
    managerTls: 15671
    metrics: 15692
    # Links between nodes.
    dist: 25672
  # Whether the Service has the ports amqp, amqpTls, manager and managerTls.
  portEnabled: true
  tlsPortEnabled: true
  managerPortEnabled: true
  managerTlsPortEnabled: true
  # Whether it has the metrics port, which needs no login. If this is null, only the type ClusterIP
  # has it. Otherwise the port moves to the internal Service.
  metricsPortEnabled: null
  # The networks that may use a Service of type LoadBalancer, such as [10.0.0.0/8]. Empty allows all.
  loadBalancerSourceRanges: []
  annotations: {}

networkPolicy:
  # Admit clients only to the ports of the Service, and only the nodes to the links between them.
  enabled: false
  # If false, a client must be a pod of this namespace with the label FULLNAME-client: "true".
  allowExternal: true
  # Additional ingress rules, in Kubernetes' own format.
  extraIngress: []

persistence:
  # If false, each pod uses an emptyDir, and its data is deleted with the pod.
  enabled: true
  # A PersistentVolumeClaim to use instead of a new one. It needs replicaCount 1.
  existingClaim: ""
  storageClass: ""
  # If true, an empty storageClass means the default class, even if global.storageClass is set.
  ignoreGlobalStorageClass: false
  accessModes: [ReadWriteOnce]
  size: 8Gi

resources:
  requests: {cpu: 250m, memory: 512Mi}
  # The broker's memory watermark is a share of this limit, not of the machine's memory.
  limits: {memory: 1Gi}

# How long a stopping pod keeps serving while Services stop sending it new connections.
preStopSeconds: 5
# How long a stopping pod then waits while the other nodes need it for a majority. 0 disables the
# wait. The pod's grace period adds this and the times of `scaling` to the next value.
quorumWaitSeconds: 300
# Time for preStopSeconds and for the broker to transfer leadership and close its connections.
terminationGracePeriodSeconds: 60

# A cluster needs Parallel, because no node becomes ready alone.
podManagementPolicy: Parallel
# Whether pods prefer (soft) or require (hard) separate machines. "" sets no anti-affinity.
podAntiAffinityPreset: soft
# Replaces podAntiAffinityPreset.
affinity: {}
nodeSelector: {}
tolerations: []
# Replaces the default, with which the pods of a cluster prefer separate zones.
topologySpreadConstraints: []
# Read each pod's zone from its machine, with a ClusterRole that may get nodes. Kubernetes 1.35 and
# later tell a pod its zone without this.
zoneLookup: false
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# The PodDisruptionBudget of a cluster. Set at most one of the two limits. If both are empty,
# maxUnavailable is 1 (0 for two nodes, which need each other).
pdb:
  create: true
  maxUnavailable: ""
  minAvailable: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  seccompProfile: {type: RuntimeDefault}

containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

livenessProbe: {initialDelaySeconds: 5, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {initialDelaySeconds: 1, periodSeconds: 5, timeoutSeconds: 3, failureThreshold: 3}

metrics:
  # Expose the metrics port on a Service. The pods always open it, because the probes use it.
  enabled: true
  serviceMonitor:
    # Create a ServiceMonitor for the Prometheus Operator.
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    # Create a PrometheusRule with the rules of alerts.yaml. It needs the ServiceMonitor.
    enabled: false
    labels: {}
