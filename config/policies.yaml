# SluiceMQ policies, kept in a file. This example shows every key and sets nothing.
#
#   sluicemq --config broker.yaml          reads policies.yaml and policies.d/*.yaml beside it
#   sluicemq --set policies.path=DIR       reads DIR/*.yaml
#   sluicectl policy check policies.yaml   reports errors without a running broker
#
# Changes are detected automatically and applied within a second, each set completely or not at all.
# Policies from a file are read-only over HTTP. Removing one from the file deletes it.
#
# A policy with `additive: true` sets only its own keys, over the others. Apart from those,
# at most one policy and one operator policy apply to a queue or an exchange: the matching one with
# the highest priority. A policy with a key that the queue's type does not support is skipped.
# Sizes and durations can have units; a plain number means bytes or milliseconds.
#
# A file can also hold the rest of the broker. A change that would destroy stored messages waits
# for consent.
#
#   version: 2                           # a duration needs its unit, and a reference its entry
#   name: shop                           # files with one name are a set, which is applied by itself
#   adopt_from: [platform]               # the sets from which objects move to this one
#   prune: true                          # remove what the files have created and no longer name
#   adopt: true                          # count the existing objects that they name as created by them
#   users:
#     - {name: shop, password_file: secrets/shop, tags: [management]}
#   vhosts:
#     shop:
#       limits: {max-queues: 500}
#       permissions: [{user: shop, configure: '', write: '.*', read: '.*'}]
#       exchanges: [{name: orders, type: topic}, {name: billing, external: true}]
#       queues: [{name: orders.new, type: quorum, arguments: {x-message-ttl: 1h}}]
#       bindings: [{source: orders, queue: orders.new, routing_key: 'new.#'}]
#
# docs/reference/policy-files.md has all of its keys. These are the keys of a policy:
#
# vhosts:
#   /:
#     policies:
#       - name: orders
#         pattern: '^orders\.'           # a regular expression, matched anywhere in the name
#         apply_to: quorum_queues        # all (default), queues, classic_queues, quorum_queues,
#                                        # exchanges, streams
#         priority: 10                   # default 0
#         definition:                    # at least one of these keys
#
#           # routing
#           alternate-exchange: unrouted           # exchanges: receives unroutable messages
#           dead-letter-exchange: orders.dlx       # rejected, expired and over-limit messages
#           dead-letter-routing-key: dead
#           dead-letter-strategy: at-least-once    # quorum queues; or at-most-once
#           default-dead-letter-queue: false       # drop what sluicemq.dead-letters would keep
#
#           # federation: receive messages from other brokers; only one of the three keys
#           federation-upstream: name
#           # federation-upstream-set: all
#           # federation-upstream-pattern: '^eu-'
#
#           # expiry and length limits
#           message-ttl: 1h                # for messages published from now on
#           expires: 7d                    # deletes a queue that is unused for this long
#           max-length: 100000             # ready messages
#           max-length-bytes: 1GiB
#           overflow: reject-publish       # drop-head, reject-publish, reject-publish-dlx,
#                                          # flow-control, flow-to-disk
#
#           # requeued and unacknowledged deliveries
#           delivery-limit: 5              # quorum queues; negative means unlimited
#           delivery-limit-counts: returns # nacks always count; with failures, never
#           isolate-poison-messages: false # no slowed loops, and no suspects after a crash
#           delayed-retry-type: failed     # disabled, all, failed, returned
#           delayed-retry-min: 1s
#           delayed-retry-max: 1m
#           delayed-retry-multiplier: 2    # 1 to 1000: min, min * 2, min * 4 ...
#           delayed-retry-jitter: 10       # delays are shortened by up to this percentage
#           expire-anywhere: true          # not only at the head of the queue
#           max-wait: 10m                  # an older message that is due is reported
#           record-acks: true              # the removal history also has the acks
#           poison-loop-returns: 10        # more requeues within a minute are reported
#           consumer-timeout: 30m
#           consumer-timeout-action: close # cancel, return
#           max-consumers: 4               # further consumers are refused
#           default-prefetch: 10           # for consumers that set no prefetch
#           max-prefetch: 100              # for all consumers
#
#           # work queues
#           message-deduplication: true
#           deduplication-header: order-id # or, instead of a header:
#           # deduplication-property: message_id
#           deduplication-window: 10m      # how long a key is remembered
#           deduplication-max-keys: 1000000
#           deduplication-keep: first      # or last or update, without a window
#           group-header: account          # in order within an account; or:
#           # group-property: routing_key
#           group-max-unacked: 1           # 0: fair turns without order
#           group-max-length: 10000        # further messages of the group are refused
#           delivery-rate: 100             # for all consumers together
#           delivery-rate-period: 1s
#           delivery-burst: 10
#           max-unacked: 50
#
#           # block publishers instead of dropping messages
#           capacity: 10MiB
#           flow-resume-capacity: 8MiB
#           capacity-messages: 10000
#           flow-resume-messages: 8000
#           hold-timeout: 2m
#           memory-limit: 64MiB
#           memory-high-water: 70
#
#           # streams, which also take max-length-bytes
#           max-age: 7D                    # Y, M, D, h, m or s
#           stream-max-segment-size-bytes: 500MB
#           initial-cluster-size: 3
#
#           # how long a consumer on a silent node keeps its deliveries
#           consumer-disconnected-timeout: 1m
#
#           # the node of a new classic queue
#           queue-leader-locator: balanced
#
#           # the node tag whose values are the zones
#           member-placement-tag: az
#
#           # accepted so that RabbitMQ's policies import, but without effect
#           target-group-size: 3
#           max-in-memory-length: 0
#           max-in-memory-bytes: 0
#           queue-mode: default
#           queue-version: 2
#           stream-filter-size-bytes: 16
#
#     operator_policies: []              # the same format; they limit what policies can set
#     defaults: {}                       # a definition for keys that no policy or argument sets
vhosts: {}
