# Configuration of the SluiceMQ service. A key that is not set here has its default.
#
# Put your settings in this file or in conf.d/*.yaml beside it, which upgrades never change.
#
#   sluicemq explain                                           describes every key
#   sluicemq check-config --config /etc/sluicemq/broker.yaml   validates the files

node:
  # The systemd unit also passes this directory as --data-dir, which takes precedence. To move the
  # data, change both and allow the new directory with ReadWritePaths= (systemctl edit sluicemq).
  data_dir: /var/lib/sluicemq
