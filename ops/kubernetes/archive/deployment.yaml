# Rendered from ops/helm/quorate by scripts/deploy/manifests.
# The archiver listens on no port. It connects to the client port, which the nodes' policy leaves open.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate-archive
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate-archive
  policyTypes: [Ingress]
---
# It has no rights in Kubernetes. A cloud role for the bucket can be bound to it; see docs/backup.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-archive
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-archive
spec:
  # An archive has one writer at a time, and a second one exits.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-archive
  template:
    metadata:
      labels:
        # Not the nodes' label, by which the services and the disruption budget select.
        app.kubernetes.io/name: quorate-archive
    spec:
      serviceAccountName: quorate-archive
      automountServiceAccountToken: false
      enableServiceLinks: false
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
          image: quorate:0.1.6
          command: [quorate, archive, $(DESTINATION), --retention, "7d"]
          # DESTINATION, and the AWS_ variables.
          envFrom:
            - secretRef: {name: quorate-archive}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: QUORATE_ENDPOINTS, value: "quorate.$(NAMESPACE).svc:7001"}
            - {name: QUORATE_CACERT, value: /keys/ca.crt}
            - {name: QUORATE_PASSWORD_FILE, value: /keys/password}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: keys, mountPath: /keys, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # For the temporary files of `quorate restore` and `quorate backup`.
        - {name: tmp, emptyDir: {}}
        - name: keys
          secret:
            secretName: quorate
            # Only what the login needs.
            items:
              - {key: ca.crt, path: ca.crt}
              - {key: password, path: password}
            defaultMode: 0440
