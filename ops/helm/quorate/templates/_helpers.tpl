{{/* What all objects are named after, and the label that selects the nodes. */}}
{{- define "quorate.name" -}}
{{- $name := contains "quorate" .Release.Name | ternary .Release.Name (printf "%s-quorate" .Release.Name) -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "the name %s has more than the 52 characters that a StatefulSet allows" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "quorate.secret" -}}
{{- .Values.existingSecret | default (include "quorate.name" .) -}}
{{- end -}}

{{- define "quorate.image" -}}
{{- .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion -}}
{{- end -}}

{{/* etcd's tenants, as a YAML map from their names to their values. */}}
{{- define "quorate.tenants" -}}
{{- $tenants := dict -}}
{{- range .Values.etcd.tenants -}}
{{- if hasKey $tenants .name }}{{ fail (printf "etcd.tenants lists %s twice" .name) }}{{ end -}}
{{- $_ := set $tenants .name . -}}
{{- end -}}
{{- if and .Values.etcd.kubeApiserver (not (hasKey $tenants "kubernetes")) -}}
{{- $_ := set $tenants "kubernetes" (dict "name" "kubernetes") -}}
{{- end -}}
{{- toYaml $tenants -}}
{{- end -}}

{{/* The secret whose `ca.crt` the certificates of etcd's clients must come from. Empty if they need none. */}}
{{- define "quorate.etcdClientCa" -}}
{{- if or .Values.etcd.clientCaSecret .Values.etcd.kubeApiserver .Values.etcd.tenants -}}
{{- if not .Values.tls.enabled -}}
{{- fail "etcd.kubeApiserver, etcd.tenants and etcd.clientCaSecret need tls.enabled, because their clients log in by certificates" -}}
{{- end -}}
{{- .Values.etcd.clientCaSecret | default (printf "%s-etcd-trust" (include "quorate.name" .)) -}}
{{- end -}}
{{- end -}}

{{/* Not empty if etcd's port is open. */}}
{{- define "quorate.servesEtcd" -}}
{{- if or .Values.etcd.enabled (include "quorate.etcdClientCa" .) }}true{{ end -}}
{{- end -}}

{{/* The nodes' ports for clients and monitoring, as a YAML map. */}}
{{- define "quorate.clientPorts" -}}
redis: 7001
sentinel: 7031
web: 7201
{{- if .Values.grpc.enabled }}
grpc-raw: 7051
grpc-txn: 7151
{{- end }}
{{- if include "quorate.servesEtcd" . }}
etcd: 2379
{{- end }}
{{- end -}}

{{/* Not empty if all ports demand a client certificate. The chart's own commands then show that of the nodes. */}}
{{- define "quorate.showsCertificate" -}}
{{- if and .Values.tls.enabled .Values.settings.tls_client_ca }}true{{ end -}}
{{- end -}}

{{/* The volume with the files that "quorate.login" names, for a pod that is no node. */}}
{{- define "quorate.loginVolume" }}
        - name: keys
          secret:
            secretName: {{ include "quorate.secret" . }}
            # Only what the login needs.
            items:
              {{- if .Values.tls.enabled }}
              - {key: ca.crt, path: ca.crt}
              {{- end }}
              {{- if include "quorate.showsCertificate" . }}
              - {key: node.crt, path: node.crt}
              - {key: node.key, path: node.key}
              {{- end }}
              {{- if .Values.password.enabled }}
              - {key: password, path: password}
              {{- end }}
            defaultMode: 0440
{{- end -}}

{{/* The variables with which `quorate` commands log in. */}}
{{- define "quorate.login" -}}
{{- if .Values.tls.enabled }}
            - {name: QUORATE_CACERT, value: /keys/ca.crt}
{{- end }}
{{- if include "quorate.showsCertificate" . }}
            - {name: QUORATE_CERT, value: /keys/node.crt}
            - {name: QUORATE_CERT_KEY, value: /keys/node.key}
{{- end }}
{{- if .Values.password.enabled }}
            - {name: QUORATE_PASSWORD_FILE, value: /keys/password}
{{- end }}
{{- end -}}
