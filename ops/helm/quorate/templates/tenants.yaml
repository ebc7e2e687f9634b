{{- $tenants := include "quorate.tenants" . | fromYaml }}
{{- if $tenants }}
{{- $name := include "quorate.name" . }}
# Makes the key spaces and users of etcd's tenants. It deletes nothing, and can be repeated.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-tenants
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # An upgrade restarts the nodes meanwhile, and a setting may have to wait for the last of them.
  backoffLimit: 10
  activeDeadlineSeconds: 3600
  template:
    metadata:
      labels:
        # Not the nodes' label, by which the services and the disruption budget select.
        app.kubernetes.io/name: {{ $name }}-tenants
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: tenants
          image: {{ include "quorate.image" . }}
          command:
            - sh
            - -ec
            - |
              until users=$(quorate shell --raw ACL LIST); do echo "waiting for the cluster: $users"; sleep 2; done
              tenant() {
                said=$(quorate ctl etcd create "$1" 2>&1) || case $said in
                  *"exists already"*) ;;
                  *) echo "$1: $said"; exit 1 ;;
                esac
                # A user that exists keeps its rules, so that an upgrade does not admit one that was set off.
                case $(printf '%s\n' "$users" | grep "^user etcd-$1 ") in
                  "") quorate shell ACL SETUSER "etcd-$1" on "etcd=$1" '~*' +@all ;;
                  *" etcd=$1 "*) ;;
                  *) echo "the user etcd-$1 exists, and is not bound to the key space $1: delete it, or rename the tenant"; exit 1 ;;
                esac
              }
              {{- range $tenant, $values := $tenants }}
              tenant {{ $tenant }}
              {{- if hasKey $values "quota" }}
              {{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
              quorate ctl etcd quota {{ $tenant }} {{ kindIs "string" $values.quota | ternary $values.quota (toJson $values.quota) }}
              {{- end }}
              {{- with $values.retention }}
              quorate ctl etcd retention {{ $tenant }} {{ . }}
              {{- end }}
              {{- if $values.managesUsers }}
              quorate shell ACL SETUSER etcd-{{ $tenant }} role=root
              {{- end }}
              {{- end }}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: QUORATE_ENDPOINTS, value: "{{ $name }}.$(NAMESPACE).svc:7001"}
            {{- include "quorate.login" . }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: keys, mountPath: /keys, readOnly: true}
      volumes:
        {{- include "quorate.loginVolume" . }}
{{- end }}
