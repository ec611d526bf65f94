# Three nodes of Quorate: kubectl apply -k real-runtime/deploy/cluster
# The files below secrets/ are made first: docs/guide/operations.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, statefulset.yaml]

images:
  - name: quorate
    # Where your cluster gets the image.
    newName: registry.example/quorate
    newTag: latest

# Their names end in a hash of what is in them. So a change restarts the nodes, one after the other.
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
