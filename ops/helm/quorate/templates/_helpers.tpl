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

{{/* The nodes' ports for clients and monitoring, as a YAML map. */}}
{{- define "quorate.clientPorts" -}}
redis: 7001
sentinel: 7031
web: 7201
{{- if .Values.grpc.enabled }}
grpc-raw: 7051
grpc-txn: 7151
{{- end }}
{{- if .Values.etcd.enabled }}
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
