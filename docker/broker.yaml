# The image's configuration: only the settings that differ in a container. To use your own, mount a
# directory over /etc/sluicemq with broker.yaml and, optionally, conf.d/*.yaml, policies.yaml or
# policies.d/*.yaml. The broker reloads these files when they change. config/broker.yaml in the
# repository describes every key.
auth:
  # Clients never reach a container over loopback, so the password guest also logs in from private
  # networks. Set RABBITMQ_DEFAULT_USER and RABBITMQ_DEFAULT_PASS if other machines can reach the
  # ports.
  guest_from_private_networks: true
