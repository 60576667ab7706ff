# One broker, with its data in a volume and its policies from docker/policies.d.
#
#   docker compose -f docker/compose.yaml up
#
# The first run builds the image. docs/getting-started/containers.md lists the variables.
services:
  broker:
    image: ${SLUICEMQ_IMAGE:-sluicemq}
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: broker
    read_only: true
    # Longer than the image's drain timeout of 8 s, so that the broker stops before it is killed.
    stop_grace_period: 15s
    environment:
      # A user named here is created at every start where it is missing. Without a name, only the
      # first start creates guest.
      RABBITMQ_DEFAULT_USER: ${SLUICEMQ_USER:-}
      RABBITMQ_DEFAULT_PASS: ${SLUICEMQ_PASSWORD:-guest}
    ports:
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_AMQP_PORT:-5672}:5672"
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_HTTP_PORT:-15672}:15672"
      - "${SLUICEMQ_BIND:-127.0.0.1}:${SLUICEMQ_METRICS_PORT:-15692}:15692"
    volumes:
      - data:/var/lib/sluicemq
      # Mount the directory: with a single mounted file, the container keeps the old contents
      # when an editor replaces that file.
      - ${SLUICEMQ_POLICIES:-./policies.d}:/etc/sluicemq/policies.d:ro
volumes:
  data:
