# Instructions of the hot functions in the dev profile, of one message, route or record each.
# Written by `integration-tests/run --counts --record`; growth of more than 10 % fails,
# with another compiler or processor than these of more than 30 %.
rustc: rustc 1.100.1 (20ddd0171 2026-11-25)
processor: x86_64
instructions:
  'channel: ack 1,000 at once': 44.9
  'channel: ack one by one': 148.2
  'channel: confirm, in batches of 64': 72.4
  'codec: decode a publish of 1 KiB': 1037.0
  'codec: decode a publish of 16 B': 1037.0
  'codec: decode an ack': 238.0
  'codec: encode a deliver of 1 KiB': 907.0
  'codec: encode a deliver of 16 B': 793.0
  'engine: app, varied messages': 20621.1
  'engine: durable classic, an ack each': 4395.1
  'engine: publish to nowhere': 541.9
  'engine: quorum, confirms, ack for 64': 4124.1
  'engine: quorum, the same in rows': 2848.0
  'engine: transient, an ack each': 3323.6
  'engine: transient, automatic ack': 2462.8
  'journal: append a record of 1 KiB': 3428.8
  'journal: append a record of 64 B': 2190.0
  'queue: a life without acks, classic': 636.6
  'queue: a life, classic': 887.3
  'queue: a life, quorum': 899.9
  'queue: a life, quorum, 100,000 deep': 1345.7
  'queue: settle 1,000 at once': 256.4
  'route: direct, one of 10,000': 829.0
  'route: topic, none of 10,000': 1956.0
  'route: topic, one of 10,000': 2783.0
