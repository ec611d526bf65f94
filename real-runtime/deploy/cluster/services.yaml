# The names of the members: quorate-1.quorate and so on.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  clusterIP: None
  # Members must resolve each other before they are ready, because readiness needs a quorum.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: members, port: 7001 }
    - { name: monitoring, port: 9883 }
---
# Where clients connect, to any node that is ready. For devices outside of Kubernetes, give it `type: LoadBalancer`.
apiVersion: v1
kind: Service
metadata:
  name: quorate-clients
  labels: { app.kubernetes.io/name: quorate }
spec:
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: mqtts, port: 8883 }
---
# Hosts can be drained one at a time while the cluster stays available.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
---
# Only members may connect to members. Clients need a password or a certificate, and monitoring needs the token.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: quorate }
  ingress:
    - ports: [{ port: mqtts }, { port: monitoring }]
    - ports: [{ port: members }]
      from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: quorate }
