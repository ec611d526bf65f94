# Alerts for Prometheus. Each is tried in alerts-test.yml: promtool test rules alerts-test.yml
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its clients have gone to other nodes. See whether the machine and the process run; the end of the node's log says why it ended."

      - alert: QuorateShardWithoutLeader
        expr: max by (job) (quorate_shards_without_leader) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Shards that serve nobody: {{ $value }}"
          description: "Too few of their replicas can be reached. `quorate members` says which nodes are missing: bring one back."

      - alert: QuorateMemberUnreachable
        expr: max by (job) (quorate_members{state="down"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Members that others cannot reach: {{ $value }}"
          description: "The next failure may stop part of the cluster. If the node itself runs, look at the network between members."

      - alert: QuorateNoFailureTolerated
        expr: min by (job) (quorate_tolerated_failures == 0 and quorate_tolerated_failures_configured > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The cluster tolerates no further node failure"
          description: "`quorate members` says which nodes are unreachable or broken."

      - alert: QuorateNodeProblem
        expr: max by (job, member, kind) (quorate_node_problem) == 1
        labels: { severity: critical }
        annotations:
          summary: "Member {{ $labels.member }} cannot serve: {{ $labels.kind }}"
          description: "`quorate members` names the cause and the remedy."

      - alert: QuorateAcknowledgedMessagesDropped
        expr: quorate_alert_active{alert="messages_dropped"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} dropped acknowledged messages at a full queue"
          description: "`quorate top` names the client. Let it catch up, or raise the queue limits."

      - alert: QuorateReplicaBehind
        expr: quorate_replication_lag_entries > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.member }} is {{ $value }} entries behind in shard {{ $labels.shard }}"
          description: "Its disk or its network is too slow. Until it has caught up, messages are on fewer machines."

      - alert: QuorateDiskAlmostFull
        expr: quorate_disk_free_bytes / quorate_disk_total_bytes < 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "A node whose disk is full refuses messages. Make room, or see who has long queues: `quorate top`."

      - alert: QuorateDiskFillsUp
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < 0 and quorate_disk_free_bytes / quorate_disk_total_bytes < 0.5
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day, if it goes on like this"
          description: "Look for clients that are away and whose queues grow."

      - alert: QuorateConnectionsNearLimit
        expr: quorate_connections / quorate_connections_max > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the connections that it accepts"
          description: "Raise `limits.connections_max` and the limit of open files, or add a node."

      - alert: QuorateClientsRefused
        expr: sum by (instance, job) (rate(quorate_refused_total[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} connections a second"
          description: "The log of the node names the clients, and says why."

      - alert: QuorateMessagesDropped
        expr: sum by (instance, job, reason) (rate(quorate_messages_dropped_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages a second: {{ $labels.reason }}"
          description: "Some client reads too slowly, or is away for too long for the length of its queue."

      # What the nodes notice themselves and no metric tells. `docs/reference/events.md` explains the names.
      - alert: QuorateNoticed
        expr: quorate_alert_active{alert=~"queue_nearly_full|failed_logins"} == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.alert }}"
          description: "`quorate top` and the log of the node say which client it is about, and what to do."

      - alert: QuorateSlowAcknowledgements
        expr: histogram_quantile(0.99, sum by (instance, job, le) (rate(quorate_acknowledge_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One message in a hundred waits {{ $value | humanizeDuration }} for its acknowledgement at {{ $labels.instance }}"
          description: "Compare `quorate_sync_seconds` (the disk) with `quorate_replicate_seconds` (the other members)."

      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Make a new one with `quorate certs`, and send the process SIGHUP."

      - alert: QuorateRestarts
        expr: resets(quorate_uptime_seconds[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "Starts of {{ $labels.instance }} within half an hour: {{ $value }}"
          description: "The end of its log before each start says why."
