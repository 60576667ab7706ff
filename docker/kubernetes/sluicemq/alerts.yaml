# Prometheus alert rules for SluiceMQ. They expect a scrape job named "sluicemq".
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
      - alert: SluiceMQDiskFillingUp
        expr: >-
          predict_linear(rabbitmq_disk_space_available_bytes{job="sluicemq"}[1h], 6 * 3600)
          < rabbitmq_disk_space_available_limit_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will reach its disk limit within 6 hours"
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
      - alert: SluiceMQPublishesRefused
        expr: increase(sluicemq_flow_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused messages of blocked publishers"
      - alert: SluiceMQDeadLettersStuck
        expr: sluicemq_queue_dead_letters_held > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters cannot reach their target; see /api/incidents"
      # It keeps the problem's severity: critical for five minutes after a drop, then a warning.
      - alert: SluiceMQMessagesDropped
        expr: sluicemq_problems{kind="messages-dropped"} > 0
        annotations:
          summary: "{{ $labels.instance }} dropped messages that nobody asked it to; run sluicectl doctor"
      - alert: SluiceMQDeadLettersWaiting
        expr: sluicemq_problems{kind="dead-letters-waiting"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Failed messages wait in sluicemq.dead-letters; sluicectl doctor shows how to redrive them"
      - alert: SluiceMQConsumersFailing
        expr: increase(sluicemq_incidents_total{kind=~"poison-loop|delivery-timed-out|closed-with-unacked|consumer-overtaken"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Incident {{ $labels.kind }} on {{ $labels.instance }}; see /api/incidents"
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
      # The excluded kinds have their own rules above. The alert keeps the problem's severity label.
      - alert: SluiceMQProblem
        expr: >-
          sluicemq_problems{kind!~"node-unreachable|.*-alarm|store-limit|temp-limit|publishers-blocked|dead-letters-.*|messages-dropped|poison-loop|reload-failed|files-damaged"}
          > 0
        for: 10m
        annotations:
          summary: "Problem {{ $labels.kind }} on {{ $labels.instance }}; run sluicectl doctor"
