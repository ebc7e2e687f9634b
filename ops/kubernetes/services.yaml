# Rendered from ops/helm/quorate by scripts/deploy/manifests.
# The address for applications: any node that can serve.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - {name: redis, port: 7001, targetPort: redis}
    - {name: web, port: 7201, targetPort: web}
---
# A name for each node.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
spec:
  clusterIP: None
  # No node becomes ready before it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - {name: redis, port: 7001, targetPort: redis}
    - {name: sentinel, port: 7031, targetPort: sentinel}
    - {name: web, port: 7201, targetPort: web}
    - {name: peer, port: 7101, targetPort: peer}
