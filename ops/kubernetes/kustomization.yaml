# Three nodes with TLS and a password. docs/kubernetes.md makes the secret that they need.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - statefulset.yaml
  - services.yaml
  - policies.yaml
# A continuous archive in a bucket: see docs/backup.md.
# components: [archive]
images:
  # Name a release's image here, or one that you have pushed.
  - name: quorate
    newName: registry.example/quorate
    newTag: 0.1.6
