{{- /* All secrets are in this file, because the tenants' ones hold the nodes' authority, which may be made just now. */}}
{{- $name := include "quorate.name" . }}
{{- $issues := and (include "quorate.etcdClientCa" .) (not .Values.etcd.clientCaSecret) }}
{{- /* With access to the cluster, even a list without items is not empty. */}}
{{- $hasAccess := and (or $issues (not .Values.existingSecret)) (lookup "v1" "Secret" .Release.Namespace "") }}
{{- $nodesCa := "" }}
{{- if not .Values.existingSecret }}
{{- if not $hasAccess }}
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
  {{- $nodesCa = index .data "ca.crt" }}
  {{- toYaml .data | nindent 2 }}
{{- else }}
  {{- $domain := printf "%s.svc" .Release.Namespace }}
  {{- /* Nodes know each other's certificates by the first of these names. */}}
  {{- $hosts := list "node.quorate" $name (printf "%s.%s" $name $domain) (printf "%s.%s.cluster.local" $name $domain) (printf "*.%s-nodes.%s" $name $domain) }}
  {{- $authority := genCA (printf "%s-ca" $name) 3650 }}
  {{- $node := genSignedCert $name nil $hosts 3650 $authority }}
  {{- $nodesCa = $authority.Cert | b64enc }}
  ca.crt: {{ $nodesCa }}
  node.crt: {{ $node.Cert | b64enc }}
  node.key: {{ $node.Key | b64enc }}
  password: {{ randAlphaNum 48 | b64enc }}
  cluster.secret: {{ randAlphaNum 64 | b64enc }}
{{- end }}
{{- end }}
{{- if $issues }}
{{- if not $hasAccess }}
{{- fail "without access to the cluster, as under Argo CD or `helm template`, each rendering would make a new authority and lock etcd's clients out: issue their certificates yourself, and name the authority in etcd.clientCaSecret (docs/kubernetes.md)" }}
{{- end }}
{{- with .Values.existingSecret }}
{{- $nodesCa = lookup "v1" "Secret" $.Release.Namespace . | dig "data" "ca.crt" "" }}
{{- end }}
{{- if not $nodesCa }}
{{- fail (printf "the tenants' secrets need the ca.crt of the secret %s: create that first" (include "quorate.secret" .)) }}
{{- end }}
{{- $authority := dict }}
{{- with lookup "v1" "Secret" .Release.Namespace (printf "%s-etcd-authority" $name) }}
{{- $authority = buildCustomCert (index .data "tls.crt") (index .data "tls.key") }}
{{- else }}
{{- $authority = genCAWithKey (printf "%s-etcd-clients" $name) 3650 (genPrivateKey "ecdsa") }}
{{- end }}
---
# Signs the certificates of etcd's clients, and no pod mounts it. It is not the nodes' authority, so none of its
# certificates counts on another port.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-etcd-authority
  annotations:
    # The tenants' certificates outlast the release, like their data.
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
data:
  tls.crt: {{ $authority.Cert | b64enc }}
  tls.key: {{ $authority.Key | b64enc }}
---
# The part of it that the nodes get.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.etcdClientCa" . }}
data:
  ca.crt: {{ $authority.Cert | b64enc }}
{{- $issuer := sha256sum $authority.Cert }}
{{- range $tenant, $values := include "quorate.tenants" . | fromYaml }}
{{- $secret := printf "%s-etcd-client-%s" $name $tenant }}
{{- $namespace := $values.namespace | default $.Release.Namespace }}
{{- $old := lookup "v1" "Secret" $namespace $secret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ quote $namespace }}
  annotations:
    # The certificate stays until the authority is replaced.
    quorate/issuer: {{ quote $issuer }}
type: kubernetes.io/tls
data:
  ca.crt: {{ $nodesCa }}
  {{- if eq (dig "metadata" "annotations" "quorate/issuer" "" $old) $issuer }}
  {{- pick $old.data "tls.crt" "tls.key" | toYaml | nindent 2 }}
  {{- else }}
  {{- $client := genSignedCertWithKey (printf "etcd-%s" $tenant) nil nil 3650 $authority (genPrivateKey "ecdsa") }}
  tls.crt: {{ $client.Cert | b64enc }}
  tls.key: {{ $client.Key | b64enc }}
  {{- end }}
{{- end }}
{{- end }}
