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

{{/* The variables with which `quorate` commands log in. */}}
{{- define "quorate.login" -}}
{{- if .Values.tls.enabled }}
            - {name: QUORATE_CACERT, value: /keys/ca.crt}
{{- end }}
{{- if .Values.password.enabled }}
            - {name: QUORATE_PASSWORD_FILE, value: /keys/password}
{{- end }}
{{- end -}}
