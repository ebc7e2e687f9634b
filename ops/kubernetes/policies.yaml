# Rendered from ops/helm/quorate by scripts/deploy/manifests.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 7001}
        - {port: 7031}
        - {port: 7201}
    - ports: [{port: 7101}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
---
# One, however many nodes there are: any two may hold the majority of a shard.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
