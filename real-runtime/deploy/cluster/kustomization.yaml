# Three nodes of Quorate: kubectl apply -k real-runtime/deploy/cluster
# Create the files in secrets/ first; see docs/guide/containers.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, statefulset.yaml]

images:
  - name: quorate
    # Where your cluster gets the image.
    newName: registry.example/quorate
    newTag: latest

# Generated names end in a content hash, so a change triggers a rolling restart.
configMapGenerator:
  - name: quorate
    files: [quorate.toml]
secretGenerator:
  - name: quorate
    files:
      - secrets/ca.crt
      - secrets/quorate.crt
      - secrets/quorate.key
      - secrets/cluster-secret
      - secrets/monitoring-token
      - secrets/passwords
