{{- $name := include "quorate.name" . -}}
{{- $etcdClientCa := include "quorate.etcdClientCa" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # Store ids are counted from 1.
  ordinals: {start: 1}
  # The first pod cannot become ready alone. Updates still go one by one, but do not look whether the pods with lower
  # numbers are ready. The preStop hook does.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      # For so long the preStop hook keeps a node running that its shards cannot do without.
      terminationGracePeriodSeconds: 86400
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if .Values.spread.machines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: {{ $name }}
      {{- end }}
      {{- if .Values.spread.zones }}
      # A demand, since a volume keeps its pod in the first zone for good. Remove it if your machines have no zones.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
      {{- end }}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . }}
          command:
            - sh
            - -ec
            - |
              [ -z "$ZONE" ] || export QUORATE_LABEL="zone=$ZONE"
              if [ -e "$QUORATE_DATA/STORE" ]; then
                exec quorate serve
              elif [ -z "$JOIN_TOKEN" ] && [ "${POD##*-}" -le 3 ]; then
                exec quorate serve --store-id "${POD##*-}" --bootstrap-token "$DOMAIN" \
                  --bootstrap "1={{ $name }}-1.$DOMAIN:7101,2={{ $name }}-2.$DOMAIN:7101,3={{ $name }}-3.$DOMAIN:7101"
              fi
              # The other pods get their own token, once the first three have formed the cluster.
              cluster={{ $name }}.$NAMESPACE.svc:7001
              for pause in 1 2 4 8 15 0; do
                [ -n "$JOIN_TOKEN" ] || JOIN_TOKEN=$(quorate ctl token --endpoints "$cluster") || sleep $pause
              done
              export QUORATE_JOIN_TOKEN="${JOIN_TOKEN:?the cluster has given none}"
              exec quorate serve --join "$cluster"
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: {{ $name }}-join, key: token, optional: true}}
            - {name: DOMAIN, value: {{ $name }}-nodes.$(NAMESPACE).svc}
            - {name: QUORATE_DATA, value: /data}
            - {name: QUORATE_LISTEN, value: "0.0.0.0:7001"}
            - {name: QUORATE_PEER, value: "0.0.0.0:7101"}
            - {name: QUORATE_HTTP, value: "0.0.0.0:7201"}
            - {name: QUORATE_SENTINEL_LISTEN, value: "0.0.0.0:7031"}
            - {name: QUORATE_ADVERTISE_LISTEN, value: "$(POD).$(DOMAIN):7001"}
            - {name: QUORATE_ADVERTISE_PEER, value: "$(POD).$(DOMAIN):7101"}
            - {name: QUORATE_ADVERTISE_HTTP, value: "$(POD).$(DOMAIN):7201"}
            {{- if .Values.grpc.enabled }}
            - {name: QUORATE_GRPC_RAW, value: "0.0.0.0:7051"}
            - {name: QUORATE_GRPC_TXN, value: "0.0.0.0:7151"}
            {{- end }}
            {{- if include "quorate.servesEtcd" . }}
            - {name: QUORATE_ETCD_LISTEN, value: "0.0.0.0:2379"}
            {{- end }}
            {{- if $etcdClientCa }}
            - {name: QUORATE_ETCD_CLIENT_CA, value: /etcd-clients/ca.crt}
            {{- end }}
            {{- with .Values.etcd.retention }}
            - {name: QUORATE_ETCD_RETENTION, value: {{ quote . }}}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: QUORATE_TLS_CA, value: /keys/ca.crt}
            - {name: QUORATE_TLS_CERT, value: /keys/node.crt}
            - {name: QUORATE_TLS_KEY, value: /keys/node.key}
            {{- else }}
            - {name: QUORATE_CLUSTER_SECRET_FILE, value: /keys/cluster.secret}
            {{- end }}
            {{- if .Values.password.enabled }}
            - {name: QUORATE_REQUIREPASS_FILE, value: /keys/password}
            {{- else }}
            - {name: QUORATE_OPEN_CLIENTS, value: "on"}
            {{- end }}
            {{- if .Values.monitoring.enabled }}
            - {name: QUORATE_OPEN_METRICS, value: "on"}
            {{- end }}
            # Without a CPU limit the node would count the machine's cores. With one, it would be throttled.
            - {name: QUORATE_WORKERS, value: "{{ .Values.workers }}"}
            {{- range $key, $value := .Values.settings }}
            {{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
            - {name: QUORATE_{{ upper $key }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
            # For `kubectl exec POD -- quorate …`.
            - {name: QUORATE_ENDPOINTS, value: "$(POD).$(DOMAIN):7001"}
            {{- include "quorate.login" . }}
          ports:
            {{- range $port, $number := include "quorate.clientPorts" . | fromYaml }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
            - {name: peer, containerPort: 7101}
          # An update goes on only when the restarted node knows a leader for every shard, and has caught up. Another
          # restart would not help, so this probe waits for a day.
          startupProbe:
            httpGet: {path: /readyz, port: web}
            periodSeconds: 2
            failureThreshold: 43200
          # With /readyz here, one shard without a leader would take all nodes out of the service.
          readinessProbe:
            httpGet: {path: /servez, port: web}
            periodSeconds: 1
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /healthz, port: web}
            timeoutSeconds: 5
            failureThreshold: 6
            # A node that hangs cannot answer the preStop hook.
            terminationGracePeriodSeconds: 15
          lifecycle:
            # The service must stop sending clients before the port closes, and every shard must keep its majority.
            preStop:
              exec:
                command: [sh, -c, "sleep 5; exec quorate ctl may-stop --wait 86400"]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: keys, mountPath: /keys, readOnly: true}
            {{- if $etcdClientCa }}
            - {name: etcd-clients, mountPath: /etcd-clients, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # For the temporary files of `quorate restore` and `quorate backup`.
        - {name: tmp, emptyDir: {}}
        - name: keys
          secret:
            secretName: {{ include "quorate.secret" . }}
            # The node refuses a key that all users can read.
            defaultMode: 0440
        {{- with $etcdClientCa }}
        - name: etcd-clients
          secret:
            secretName: {{ . }}
            items: [{key: ca.crt, path: ca.crt}]
            defaultMode: 0440
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
