# Instructions of the hot functions in the dev profile, of one message, route or record each.
# Written by `integration-tests/run --counts --record`; growth of more than 10 % fails,
# with another compiler or processor than these of more than 30 %.
rustc: rustc 1.95.0 (59807616e 2026-04-14)
processor: x86_64
instructions:
  'channel: ack 1,000 at once': 42.9
  'channel: ack one by one': 163.3
  'channel: confirm, in batches of 64': 107.9
  'codec: decode a publish of 1 KiB': 1004.0
  'codec: decode a publish of 16 B': 1004.0
  'codec: decode an ack': 222.0
  'codec: encode a deliver of 1 KiB': 1052.0
  'codec: encode a deliver of 16 B': 938.0
  'engine: app, varied messages': 27289.2
  'engine: durable classic, an ack each': 4839.5
  'engine: publish to nowhere': 764.8
  'engine: quorum, confirms, ack for 64': 4445.2
  'engine: quorum, the same in rows': 3073.1
  'engine: transient, an ack each': 3784.3
  'engine: transient, automatic ack': 2798.8
  'journal: append a record of 1 KiB': 3211.0
  'journal: append a record of 64 B': 2470.9
  'queue: a life without acks, classic': 922.7
  'queue: a life, classic': 1196.5
  'queue: a life, quorum': 1209.8
  'queue: a life, quorum, 100,000 deep': 1798.3
  'queue: settle 1,000 at once': 274.1
  'route: direct, one of 10,000': 962.0
  'route: topic, none of 10,000': 2315.0
  'route: topic, one of 10,000': 3214.0
