# Cases for `promtool test rules`.
rule_files: [../../docs/alerts.yaml]
evaluation_interval: 5s
tests:
  - name: a majority that is lost just after a scrape alerts within a minute
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="no-majority",severity="critical"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="no-majority",severity="critical",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQNoMajority
        eval_time: 45s
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: no-majority, severity: critical}
            exp_annotations:
              summary: a finds replica groups without a majority; run sluicectl cluster nodes
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQNoMajority, eval_time: 13m}
  - name: a stalled queue
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="consumer-stuck",severity="critical"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="consumer-stuck",severity="critical",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQConsumersStuck
        eval_time: 90s
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: consumer-stuck, severity: critical}
            exp_annotations:
              summary: All consumers of a queue on a are stuck; run sluicectl doctor
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQConsumersStuck, eval_time: 13m}
  - name: one stuck consumer among others
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="consumer-stuck",severity="warning"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="consumer-stuck",severity="warning",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQProblem
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: consumer-stuck, severity: warning}
            exp_annotations:
              summary: Problem consumer-stuck on a; run sluicectl doctor
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 13m}
  - name: poison messages
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="delivery-limit-exceeded",severity="warning"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="delivery-limit-exceeded",severity="warning",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQDeliveryLimitExceeded
        eval_time: 30s
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: delivery-limit-exceeded, severity: warning}
            exp_annotations:
              summary: Messages on a failed on every delivery; run sluicectl doctor
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQDeliveryLimitExceeded, eval_time: 13m}
  - name: an outage
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="deliveries-failing",severity="critical"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="deliveries-failing",severity="critical",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQDeliveriesFailing
        eval_time: 30s
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: deliveries-failing, severity: critical}
            exp_annotations:
              summary: Deliveries on a keep failing; run sluicectl queue why
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQDeliveriesFailing, eval_time: 13m}
  - name: an overdue job
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="max-wait-exceeded",severity="warning"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="max-wait-exceeded",severity="warning",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQMaxWaitExceeded
        eval_time: 30s
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: max-wait-exceeded, severity: warning}
            exp_annotations:
              summary: Messages on a are older than max-wait; run sluicectl queue why
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQMaxWaitExceeded, eval_time: 13m}
  - name: a wrong routing key
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="publishes-unroutable",severity="warning"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="publishes-unroutable",severity="warning",vhost="/",exchange="shop"}
        values: _ 1+0x23 stale
    alert_rule_test:
      - alertname: SluiceMQPublishesUnroutable
        eval_time: 30s
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, kind: publishes-unroutable, severity: warning}
            exp_annotations:
              summary: a drops messages that match no binding; run sluicectl doctor
              description: "Exchange 'shop' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQPublishesUnroutable, eval_time: 13m}
  - name: blocked publishers
    interval: 30s
    input_series:
      - series: sluicemq_problems{job="sluicemq",instance="a",kind="publishers-blocked",severity="critical"}
        values: 0 1+0x23 0
      - series: sluicemq_problem_objects{job="sluicemq",instance="a",kind="publishers-blocked",severity="critical",vhost="/",queue="orders"}
        values: _ 1+0x23 stale
      - series: sluicemq_flow_held_channels{job="sluicemq",instance="a"}
        values: 0 1+0x23 0
    alert_rule_test:
      - alertname: SluiceMQPublishersBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: sluicemq, instance: a, severity: warning}
            exp_annotations:
              summary: Publishers on a are blocked; run sluicectl publisher why
              description: "Queue 'orders' in vhost '/'. "
      - {alertname: SluiceMQProblem, eval_time: 11m}
      - {alertname: SluiceMQPublishersBlocked, eval_time: 13m}
