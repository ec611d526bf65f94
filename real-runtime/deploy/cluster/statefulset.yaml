apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  serviceName: quorate
  # `kubectl apply` ends the pods beyond this number, whatever they hold. Before it is lowered, their nodes leave: docs/guide/operations.md.
  replicas: 3
  # Pod quorate-1 is node 1. Needs Kubernetes 1.27.
  ordinals: { start: 1 }
  # A single node never gets ready, so none can wait for the one before. Updates still go from one to the next.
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
          # What is acknowledged is on two machines only if no two nodes share one. To try a cluster on a single machine, leave this out.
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
          # Reading a long log again may take minutes.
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
            # New work is refused when three quarters of this are taken.
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/quorate, readOnly: true }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: config
          configMap: { name: quorate }
        - name: secrets
          secret: { secretName: quorate, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
