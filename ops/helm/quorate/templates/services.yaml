{{- $name := include "quorate.name" . -}}
# The address for applications: any node that can serve.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - {name: redis, port: 7001, targetPort: redis}
    - {name: web, port: 7201, targetPort: web}
    {{- if .Values.grpc.enabled }}
    - {name: grpc-raw, port: 7051, targetPort: grpc-raw}
    - {name: grpc-txn, port: 7151, targetPort: grpc-txn}
    {{- end }}
    {{- if include "quorate.servesEtcd" . }}
    - {name: etcd, port: 2379, targetPort: etcd}
    {{- end }}
---
# A name for each node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
spec:
  clusterIP: None
  # No node becomes ready before it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    {{- range $port, $number := include "quorate.clientPorts" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
    - {name: peer, port: 7101, targetPort: peer}
