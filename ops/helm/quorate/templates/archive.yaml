{{- if .Values.archive.enabled }}
{{- $name := include "quorate.name" . }}
{{- $hasKeys := or .Values.tls.enabled .Values.password.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-archive
spec:
  # An archive has one writer at a time, and a second one exits.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}-archive
  template:
    metadata:
      labels:
        # Not the nodes' label, by which the services and the disruption budget select.
        app.kubernetes.io/name: {{ $name }}-archive
    spec:
      serviceAccountName: {{ $name }}-archive
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      # By default a pod stays on a dead machine for five minutes, while the archive falls behind.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      containers:
        - name: archive
          image: {{ include "quorate.image" . }}
          command: [quorate, archive, $(DESTINATION), --retention, {{ quote .Values.archive.retention }}]
          # DESTINATION, and the AWS_ variables.
          envFrom:
            - secretRef: {name: {{ .Values.archive.secret | default (printf "%s-archive" $name) }}}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: QUORATE_ENDPOINTS, value: "{{ $name }}.$(NAMESPACE).svc:7001"}
            {{- include "quorate.login" . }}
          resources:
            {{- toYaml .Values.archive.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            {{- if $hasKeys }}
            - {name: keys, mountPath: /keys, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # For the temporary files of `quorate restore` and `quorate backup`.
        - {name: tmp, emptyDir: {}}
        {{- if $hasKeys }}
        {{- include "quorate.loginVolume" . }}
        {{- end }}
---
# It has no rights in Kubernetes. A cloud role for the bucket can be bound to it; see docs/backup.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-archive
  {{- with .Values.archive.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# The archiver listens on no port. It connects to the client port, which the nodes' policy leaves open.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-archive
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}-archive
  policyTypes: [Ingress]
{{- end }}
{{- end }}
