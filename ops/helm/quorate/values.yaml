image:
  # A released chart names its release's image. In a checkout, push the image yourself and name it here.
  repository: quorate
  # The chart's version if empty.
  tag: ""
  pullSecrets: []

# Three or more. The first three form the cluster, and the others join it. Remove a node's store before you lower this.
replicas: 3

tls:
  # Without TLS, only the traffic between nodes is encrypted.
  enabled: true
password:
  # Without one, anybody who reaches a client port can do everything.
  enabled: true
# A secret with `password`, and with `ca.crt`, `node.crt` and `node.key`, or without TLS `cluster.secret`.
# If empty, the chart makes one at the first install. It is required if a tool renders the chart without access to the
# cluster, as Argo CD does, because each rendering would have new keys.
existingSecret: ""

# Any settings of docs/reference/configuration.md, such as `hold_upgrades: "on"`.
settings: {}
# Threads that serve clients and shards. Request about one core for each.
workers: 1
# A node sizes its caches by the memory limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}
storage:
  size: 20Gi
  # The default class if empty.
  className: ""

spread:
  # Each pod needs a machine of its own. Turn both off to try the chart on one machine.
  machines: true
  # The pods are spread evenly over zones, and a machine needs a zone label.
  zones: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

networkPolicy:
  # Only the nodes may reach the peer port.
  enabled: true

grpc:
  # Serves TiKV's raw clients at port 7051, and its transactional ones at 7151.
  enabled: false

etcd:
  # Serves etcd's clients at port 2379. They log in by passwords. With kubeApiserver, tenants or clientCaSecret the port
  # is open in any case, and demands a client certificate.
  enabled: false
  # Adds the tenant `kubernetes`, whose secret has the files that a kube-apiserver needs.
  kubeApiserver: false
  # Each gets a key space NAME, a user etcd-NAME, and a secret RELEASE-etcd-client-NAME with tls.crt, tls.key and ca.crt.
  # What an entry leaves out stays as it is in the cluster.
  #   - name: alpha
  #     quota: 2GiB         # 8GiB for a new key space; 0 for none
  #     retention: 5m       # as below, or `default`
  #     managesUsers: true  # it may manage etcd's users and roles in its key space
  #     namespace: alpha    # of its secret; the release's if empty
  tenants: []
  # The history that key spaces keep by default: `forever` if empty, an age such as 5m or 12h, or 10000revisions.
  retention: ""
  # A secret whose `ca.crt` is the authority of etcd's clients. You then issue their certificates, with the common name
  # etcd-NAME. If empty, the chart makes an authority and the tenants' secrets, which needs access to the cluster.
  clientCaSecret: ""

archive:
  enabled: false
  # A secret with DESTINATION and the AWS_ variables. If empty, the release's name and `-archive`.
  secret: ""
  retention: 7d
  # For a cloud role, such as `eks.amazonaws.com/role-arn`.
  serviceAccountAnnotations: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

monitoring:
  # A PodMonitor for the Prometheus operator. The nodes then serve /metrics without TLS or password.
  enabled: false
  # A PrometheusRule. Its alerts cover all clusters, so one release for each Prometheus needs it.
  alerts: true
  # A ConfigMap for Grafana's sidecar.
  dashboard: true
  # Labels by which your Prometheus selects these objects.
  labels: {}
