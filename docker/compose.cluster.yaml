# A cluster of three brokers, which keeps working when one of them is down.
#
#   SLUICEMQ_SECRET=$(openssl rand -hex 24) docker compose -f docker/compose.cluster.yaml up
#
# The nodes publish AMQP on ports 5672, 5673 and 5674 and HTTP on 15672, 15673 and 15674.
# `--profile monitoring` adds Prometheus (9090) and Grafana (3000). docs/getting-started/containers.md lists the
# variables.
x-node: &node
  image: ${SLUICEMQ_IMAGE:-sluicemq}
  build:
    context: ..
    dockerfile: docker/Dockerfile
  read_only: true
  restart: unless-stopped
  # Longer than the image's drain timeout of 8 s, so that a node stops before it is killed.
  stop_grace_period: 15s

x-environment: &environment
  # A user named here is created at every start where it is missing. Without a name, only the first
  # start creates guest.
  RABBITMQ_DEFAULT_USER: ${SLUICEMQ_USER:-}
  RABBITMQ_DEFAULT_PASS: ${SLUICEMQ_PASSWORD:-guest}
  SLUICEMQ__LISTENERS__CLUSTER: "25672"
  SLUICEMQ__CLUSTER__NODES: "1@node1:25672,2@node2:25672,3@node3:25672"
  SLUICEMQ__CLUSTER__SECRET: ${SLUICEMQ_SECRET:?set SLUICEMQ_SECRET to a random string that the nodes will share}

services:
  node1:
    <<: *node
    hostname: node1
    environment:
      <<: *environment
      SLUICEMQ__CLUSTER__NODE: "1"
    ports:
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_AMQP_PORT_1:-5672}:5672"
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_HTTP_PORT_1:-15672}:15672"
    volumes:
      - data1:/var/lib/sluicemq
      - ${SLUICEMQ_POLICIES:-./policies.d}:/etc/sluicemq/policies.d:ro
  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      SLUICEMQ__CLUSTER__NODE: "2"
    ports:
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_AMQP_PORT_2:-5673}:5672"
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_HTTP_PORT_2:-15673}:15672"
    volumes:
      - data2:/var/lib/sluicemq
      - ${SLUICEMQ_POLICIES:-./policies.d}:/etc/sluicemq/policies.d:ro
  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      SLUICEMQ__CLUSTER__NODE: "3"
    ports:
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_AMQP_PORT_3:-5674}:5672"
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_HTTP_PORT_3:-15674}:15672"
    volumes:
      - data3:/var/lib/sluicemq
      - ${SLUICEMQ_POLICIES:-./policies.d}:/etc/sluicemq/policies.d:ro

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus}
    profiles: [monitoring]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana}
    profiles: [monitoring]
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ../config/grafana/provisioning:/etc/grafana/provisioning:ro
      - ../config/grafana/sluicemq.json:/var/lib/grafana/dashboards/sluicemq.json:ro

volumes:
  data1:
  data2:
  data3:
