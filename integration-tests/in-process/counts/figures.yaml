# Instructions of the hot functions in the dev profile, of one message, route or record each.
# Written by `integration-tests/run --counts --record`; growth of more than 10 % fails,
# with another compiler or processor than these of more than 30 %.
rustc: rustc 1.95.0 (59807616e 2026-04-14)
processor: x86_64
instructions:
  'channel: ack 1,000 at once': 44.9
  'channel: ack one by one': 154.2
  'channel: confirm, in batches of 64': 72.5
  'codec: decode a publish of 1 KiB': 1045.0
  'codec: decode a publish of 16 B': 1045.0
  'codec: decode an ack': 242.0
  'codec: encode a deliver of 1 KiB': 884.0
  'codec: encode a deliver of 16 B': 770.0
  'engine: app, varied messages': 19341.4
  'engine: durable classic, an ack each': 4233.3
  'engine: publish to nowhere': 582.1
  'engine: quorum, confirms, ack for 64': 3993.0
  'engine: quorum, the same in rows': 2666.0
  'engine: transient, an ack each': 3187.0
  'engine: transient, automatic ack': 2332.3
  'journal: append a record of 1 KiB': 3552.5
  'journal: append a record of 64 B': 2221.2
  'queue: a life without acks, classic': 637.9
  'queue: a life, classic': 892.5
  'queue: a life, quorum': 905.1
  'queue: a life, quorum, 100,000 deep': 1340.2
  'queue: settle 1,000 at once': 255.5
  'route: direct, one of 10,000': 874.0
  'route: topic, none of 10,000': 1977.0
  'route: topic, one of 10,000': 2797.0
