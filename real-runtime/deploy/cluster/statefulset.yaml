apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  serviceName: quorate
  # `kubectl apply` deletes the pods beyond this number, even if they hold replicas. Remove their nodes from the cluster first; see docs/guide/containers.md.
  replicas: 3
  # Pod quorate-1 is node 1. Needs Kubernetes 1.27.
  ordinals: { start: 1 }
  # A node is not ready without a quorum, so the pods must start in parallel. Updates are still rolling, but
  # they begin even if a pod is not ready. So run `kubectl rollout status` before a change.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
  template:
    metadata:
      labels: { app.kubernetes.io/name: quorate }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # Acknowledged messages are on two hosts only if no two nodes share a host. Remove this rule to try a cluster on one host.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: quorate }
      containers:
        - name: quorate
          image: quorate
          # Where the image looks for quorate.toml.
          workingDir: /etc/quorate
          ports:
            - { name: mqtts, containerPort: 8883 }
            - { name: members, containerPort: 7001 }
            - { name: monitoring, containerPort: 9883 }
          # Replaying a long write-ahead log may take minutes.
          startupProbe:
            httpGet: { path: /health, port: monitoring }
            periodSeconds: 2
            failureThreshold: 450
          readinessProbe:
            httpGet: { path: /ready, port: monitoring }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /health, port: monitoring }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            # New work is refused when three quarters of this limit are in use.
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/quorate, readOnly: true }
            - { name: secrets, mountPath: /secrets, readOnly: true }
            # `quorate restore -` keeps a copy of its input here.
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          configMap: { name: quorate }
        - name: secrets
          secret: { secretName: quorate, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
