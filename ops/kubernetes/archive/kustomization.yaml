# An archiver for the cluster. To use it, uncomment `components` in the kustomization above this folder.
# docs/backup.md makes the secret that it needs.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - deployment.yaml
