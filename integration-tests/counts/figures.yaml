# Instructions of the hot functions in the dev profile, of one message, route or record each.
# Written by `cargo test --workspace --test counts -- --record`; growth of more than 10 % fails,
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
  'codec: encode a deliver of 1 KiB': 1057.0
  'codec: encode a deliver of 16 B': 943.0
  'engine: durable classic, an ack each': 6132.3
  'engine: publish to nowhere': 725.6
  'engine: quorum, confirms, ack for 64': 5771.8
  'engine: transient, an ack each': 4842.4
  'engine: transient, automatic ack': 3721.2
  'journal: append a record of 1 KiB': 3206.4
  'journal: append a record of 64 B': 2470.6
  'queue: a life without acks, classic': 1141.2
  'queue: a life, classic': 1514.8
  'queue: a life, quorum': 1528.0
  'queue: a life, quorum, 100,000 deep': 1781.6
  'queue: settle 1,000 at once': 462.6
  'route: direct, one of 10,000': 962.0
  'route: topic, none of 10,000': 2315.0
  'route: topic, one of 10,000': 3214.0
