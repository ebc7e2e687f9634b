{{- $name := include "quorate.name" . -}}
# One, however many nodes there are: any two may hold the majority of a shard.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range $port, $number := include "quorate.clientPorts" . | fromYaml }}
        - {port: {{ $number }}}
        {{- end }}
    - ports: [{port: 7101}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
{{- end }}
