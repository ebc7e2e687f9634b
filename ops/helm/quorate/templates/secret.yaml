{{- if not .Values.existingSecret }}
{{- $name := include "quorate.name" . }}
{{- /* With access to the cluster, even a list without items is not empty. */}}
{{- if not (lookup "v1" "Secret" .Release.Namespace "") }}
{{- fail "without access to the cluster, as under Argo CD or `helm template`, each rendering would make new keys and lock the nodes out: create a secret, and name it in existingSecret (docs/kubernetes.md)" }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    # The volumes outlast the release, and the cluster in them keeps its password.
    helm.sh/resource-policy: keep
data:
{{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
{{- else }}
  {{- $domain := printf "%s.svc" .Release.Namespace }}
  {{- /* Nodes know each other's certificates by the first of these names. */}}
  {{- $hosts := list "node.quorate" $name (printf "%s.%s" $name $domain) (printf "%s.%s.cluster.local" $name $domain) (printf "*.%s-nodes.%s" $name $domain) }}
  {{- $authority := genCA (printf "%s-ca" $name) 3650 }}
  {{- $node := genSignedCert $name nil $hosts 3650 $authority }}
  ca.crt: {{ $authority.Cert | b64enc }}
  node.crt: {{ $node.Cert | b64enc }}
  node.key: {{ $node.Key | b64enc }}
  password: {{ randAlphaNum 48 | b64enc }}
  cluster.secret: {{ randAlphaNum 64 | b64enc }}
{{- end }}
{{- end }}
