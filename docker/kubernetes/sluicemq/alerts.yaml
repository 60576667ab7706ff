# Prometheus alert rules for SluiceMQ. They expect a scrape job named "sluicemq".
# A description names up to ten queues or exchanges that have the problem.
groups:
  - name: sluicemq
    rules:
      - alert: SluiceMQNodeDown
        expr: up{job="sluicemq"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down, or is waiting for a majority"
      - alert: SluiceMQPeerUnreachable
        expr: rabbitmq_unreachable_cluster_peers_count{job="sluicemq"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach all nodes; run sluicectl cluster nodes"
      - alert: SluiceMQMemoryAlarm
        expr: rabbitmq_alarms_memory_used_watermark{job="sluicemq"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A memory alarm blocks all publishers; run sluicectl top --by bytes"
      - alert: SluiceMQDiskAlarm
        expr: rabbitmq_alarms_free_disk_space_watermark{job="sluicemq"} == 1
        labels: {severity: critical}
        annotations:
          summary: "A disk alarm blocks all publishers; run sluicectl disk"
      - alert: SluiceMQUsageLimitReached
        expr: sluicemq_usage_limit_reached{resource=~"store|temp"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.resource }} limit blocks publishers; run sluicectl status"
      # The alarm begins 64 MiB above the limit.
      - alert: SluiceMQDiskFillingUp
        expr: >-
          predict_linear(rabbitmq_disk_space_available_bytes{job="sluicemq"}[1h], 6 * 3600)
          < rabbitmq_disk_space_available_limit_bytes + 64 * 1024 * 1024
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will reach its disk limit within 6 hours"
      - alert: SluiceMQDiskAlmostFull
        expr: sluicemq_problems{kind="disk-filling"} > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is close to its disk alarm; run sluicectl disk"
      - alert: SluiceMQFileDescriptorsLow
        expr: rabbitmq_process_open_fds{job="sluicemq"} / rabbitmq_process_max_fds > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} nears its open files limit and will refuse connections"
      - alert: SluiceMQPublishersBlocked
        expr: sluicemq_flow_held_channels > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Publishers on {{ $labels.instance }} are blocked; run sluicectl publisher why"
          description: >-
            {{ range printf `sluicemq_problem_objects{job=%q,instance=%q,kind="publishers-blocked"}`
            $labels.job $labels.instance | query -}}
            Queue '{{ .Labels.queue }}'
            in vhost '{{ .Labels.vhost }}'. {{ end }}
      - alert: SluiceMQPublishesRefused
        expr: increase(sluicemq_flow_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused messages of blocked publishers"
          description: >-
            {{ range printf `sluicemq_problem_objects{job=%q,instance=%q,kind="publishers-refused"}`
            $labels.job $labels.instance | query -}}
            Queue '{{ .Labels.queue }}'
            in vhost '{{ .Labels.vhost }}'. {{ end }}
      - alert: SluiceMQDeadLettersStuck
        expr: sluicemq_queue_dead_letters_held > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters cannot reach their target; see /api/incidents"
          description: >-
            {{ range printf `sluicemq_problem_objects{job=%q,instance=%q,kind="dead-letters-held"}`
            $labels.job $labels.instance | query -}}
            Queue '{{ .Labels.queue }}'
            in vhost '{{ .Labels.vhost }}'. {{ end }}
      # It keeps the problem's severity: critical for five minutes after a drop, then a warning.
      - alert: SluiceMQMessagesDropped
        expr: sluicemq_problems{kind="messages-dropped"} > 0
        annotations:
          summary: "{{ $labels.instance }} dropped messages that nobody asked it to; run sluicectl doctor"
          description: &objects >-
            {{ range printf `sluicemq_problem_objects{job=%q,instance=%q,kind=%q,severity=~%q}` $labels.job $labels.instance
            $labels.kind (or $labels.severity ".*") | query -}}
            {{ with .Labels.queue }}Queue '{{ . }}'{{ else }}Exchange '{{ or .Labels.exchange "amq.default" }}'{{ end }}
            in vhost '{{ .Labels.vhost }}'. {{ end }}
      - alert: SluiceMQDeadLettersWaiting
        expr: sluicemq_problems{kind="dead-letters-waiting"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Failed messages wait in sluicemq.dead-letters; sluicectl doctor shows how to redrive them"
          description: *objects
      - alert: SluiceMQDeliveryLimitExceeded
        expr: sluicemq_problems{kind="delivery-limit-exceeded"} > 0
        annotations:
          summary: "Messages on {{ $labels.instance }} failed on every delivery; run sluicectl doctor"
          description: *objects
      - alert: SluiceMQPublishesUnroutable
        expr: sluicemq_problems{kind="publishes-unroutable"} > 0
        annotations:
          summary: "{{ $labels.instance }} drops messages that match no binding; run sluicectl doctor"
          description: *objects
      - alert: SluiceMQConsumersStuck
        expr: sluicemq_problems{kind="consumer-stuck",severity="critical"} > 0
        for: 1m
        annotations:
          summary: "All consumers of a queue on {{ $labels.instance }} are stuck; run sluicectl doctor"
          description: *objects
      # The problem begins after a minute in which deliveries have failed and none has succeeded.
      - alert: SluiceMQDeliveriesFailing
        expr: sluicemq_problems{kind="deliveries-failing"} > 0
        annotations:
          summary: "Deliveries on {{ $labels.instance }} keep failing; run sluicectl queue why"
          description: *objects
      - alert: SluiceMQMaxWaitExceeded
        expr: sluicemq_problems{kind="max-wait-exceeded"} > 0
        annotations:
          summary: "Messages on {{ $labels.instance }} are older than max-wait; run sluicectl queue why"
          description: *objects
      - alert: SluiceMQConsumersFailing
        expr: increase(sluicemq_incidents_total{kind=~"poison-loop|delivery-timed-out|closed-with-unacked|consumer-overtaken"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Incident {{ $labels.kind }} on {{ $labels.instance }}; see /api/incidents"
          description: *objects
      - alert: SluiceMQMessagesUnreadable
        expr: increase(sluicemq_incidents_total{kind="messages-unreadable"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read stored messages; check its disk"
      - alert: SluiceMQFilesDamaged
        expr: sluicemq_disk_damaged_files > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot repair damaged files; run sluicectl scrub status"
      - alert: SluiceMQFilesRepaired
        expr: increase(sluicemq_disk_repaired_files_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged files; check its disk"
      - alert: SluiceMQReplicaDiffered
        expr: increase(sluicemq_incidents_total{kind=~"replica-differs|replica-repaired"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Incident {{ $labels.kind }} on {{ $labels.instance }}; check the disks, and run sluicectl doctor"
      - alert: SluiceMQReloadFailed
        expr: sluicemq_configuration_in_force == 0 or sluicemq_policy_files_in_force == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused a changed file; see /api/reload"
      # The excluded kinds have their own rules. The alert keeps the problem's severity label.
      - alert: SluiceMQProblem
        expr: >-
          sluicemq_problems{kind!~"node-unreachable|.*-alarm|store-limit|temp-limit|publishers-blocked|dead-letters-.*|messages-dropped|poison-loop|reload-failed|files-damaged",
          kind!~"no-majority|disk-filling|delivery-limit-exceeded|publishes-unroutable|deliveries-failing|max-wait-exceeded"}
          > 0 unless sluicemq_problems{kind="consumer-stuck",severity="critical"}
        for: 10m
        annotations:
          summary: "Problem {{ $labels.kind }} on {{ $labels.instance }}; run sluicectl doctor"
          description: *objects
  # The default interval of a minute would be too slow for this rule.
  - name: sluicemq-majority
    interval: 5s
    rules:
      - alert: SluiceMQNoMajority
        expr: sluicemq_problems{kind="no-majority"} > 0
        for: 15s
        annotations:
          summary: "{{ $labels.instance }} finds replica groups without a majority; run sluicectl cluster nodes"
          description: *objects
