# A campaign as an indexed Job: 32 parts, 8 at a time. See docs/reference/campaigns.md.
# Set the image (built from ci/farm/Containerfile), and a ReadWriteMany claim.
apiVersion: batch/v1
kind: Job
metadata:
  name: chaos
spec:
  completionMode: Indexed
  completions: 32
  parallelism: 8
  # With --batch, a complete part exits with 0 even if it found violations, so it is not retried.
  backoffLimitPerIndex: 5
  maxFailedIndexes: 32
  podFailurePolicy:
    rules:
      # Preemption, eviction and node loss do not count towards the limit.
      - action: Ignore
        onPodConditions: [{ type: DisruptionTarget, status: "True" }]
      # Invalid arguments or unusable checkpoints: a retry would fail in the same way.
      - action: FailIndex
        onExitCodes: { containerName: chaos, operator: In, values: [2] }
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: chaos
          # Use a digest or a fixed tag: all parts and retries need the same build.
          image: REGISTRY/chaos
          command: ["sh", "-c"]
          args:
            - |
              part=$((JOB_COMPLETION_INDEX + 1))
              exec chaos run --cluster --seeds 1000000 --batch --jobs 4 --shard $part/32 \
                --pieces /campaign/$part.pieces --json /campaign/$part.json
          resources:
            requests: { cpu: "4", memory: 2Gi }
          volumeMounts:
            - { name: campaign, mountPath: /campaign }
      volumes:
        - name: campaign
          persistentVolumeClaim: { claimName: campaign }
