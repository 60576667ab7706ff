use super::*;

#[test]
fn bad_settings_are_refused_by_name() {
    for (yaml, expected) in [
        (
            "listeners: {a: {handlers: {depth: 1}}}",
            "listeners.a.handlers: unknown field `depth`",
        ),
        (
            "pools: {a: {shrink: {afterr: 1s}}}",
            "pools.a.shrink: unknown field `afterr`",
        ),
        (
            "listeners: {a: {handlers: {max: 0}}}",
            "listeners.a.handlers.max: must be from 1 to",
        ),
        (
            "listeners: {a: {handlers: {warm: 11}}}",
            "handlers.warm: must be from 0 to 10",
        ),
        (
            "listeners: {a: {prefetch: 0}}",
            "listeners.a.prefetch: must be from 1",
        ),
        (
            "listeners: {a: {pool: fast}}",
            "listeners.a.pool: there is no pool \"fast\"",
        ),
        (
            "listeners: {a: {on_error: ignore}}",
            "unknown variant `ignore`",
        ),
        (
            "listeners: {a: {url: mq}}",
            "listeners.a.url: expected amqp://",
        ),
        ("listeners: {a: {}, a: {}}", "duplicate entry"),
        (
            "pools: {a: {channels: {min: 3, max: 2}}}",
            "pools.a.channels.min",
        ),
        (
            "pools: {a: {acquire_timeout: 5}}",
            "pools.a.acquire_timeout: invalid value",
        ),
        ("connect_timeout: 99999999999999999d", "expected a duration"),
        ("shutdown_timeout: 366d", "shutdown_timeout: must be from"),
        ("reconnect: {min: 1m}", "reconnect.max: must be from 60s"),
    ] {
        let error = Config::from_yaml(&format!("app: test\n{yaml}")).unwrap_err();
        assert!(error.to_string().contains(expected), "{yaml}: {error}");
    }
    let error = Config::from_yaml("").unwrap_err().to_string();
    assert!(error.contains("app: must be a name"), "{error}");
}

#[test]
fn what_editors_add_to_a_file_changes_nothing() {
    let plain = "app: test\nlisteners:\n  orders:\n    retry_delay: 5s\n";
    let expected = Config::from_yaml(plain).unwrap();
    let retry_delay = expected.listeners["orders"].retry_delay;
    assert_eq!(retry_delay, Duration::from_secs(5));
    for variant in [
        format!("\u{feff}{plain}"),
        plain.replace('\n', "\r\n"),
        plain.replace(": ", ":\t"),
        plain.trim_end().to_owned(),
    ] {
        let config = Config::from_yaml(&variant).unwrap();
        assert_eq!(config, expected, "{variant:?}");
    }
    let marked = format!("\u{feff}{plain}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(Config::parse(&utf16).unwrap(), expected);
}

#[test]
fn an_unreadable_file_is_refused_with_the_cause() {
    let too_large = "é".repeat(text::BYTES_MAX).into_bytes();
    let cases: [(&[u8], &str); 6] = [
        (b"\xFF\xFEa", "line 1 is not valid UTF-16LE"),
        (b"\xFE\xFF\0\na", "line 2 is not valid UTF-16BE"),
        (b"app: test\n# caf\xE9\n", "line 2 is not valid UTF-8"),
        (b"app: test\nlisteners:\n\torders: {}\n", "spaces, not tabs"),
        (b"\xEF\xBB\xBF", "app: must be a name"),
        // Reading stops in the middle of a character.
        (&too_large[..=text::BYTES_MAX], "larger than 1 MiB"),
    ];
    for (bytes, expected) in cases {
        let error = Config::parse(bytes).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_listener_without_settings_has_the_defaults() {
    let config = Config::from_yaml("app: test\nlisteners:\n  orders:\n").unwrap();
    assert_eq!(config.listeners["orders"], ListenerOptions::default());
}

#[test]
fn the_prefetch_follows_the_concurrency() {
    let mut options = ListenerOptions::default();
    assert_eq!(
        [1, 10, 37].map(|max| options.prefetch_for(max)),
        [2, 12, 45]
    );
    options.lanes = 4;
    assert_eq!([1, 37].map(|max| options.prefetch_for(max)), [1, 12]);
    options.ack.messages_per_ack = 10;
    assert_eq!(options.prefetch_for(37), 21);
    options.prefetch = Some(100);
    assert_eq!(options.prefetch_for(37), 100);
}

#[test]
fn the_manual_shows_valid_files_and_the_true_defaults() {
    let manual = include_str!("../../../../docs/reference/consumer-pools.md");
    let blocks = manual.split("```yaml\n").skip(1);
    let files: Vec<_> = blocks
        .map(|block| Config::from_yaml(block.split("```").next().unwrap()).unwrap())
        .collect();
    let defaults = Config {
        url: "amqp://guest:guest@localhost:5672/".into(),
        app: "billing".into(),
        pools: [(DEFAULT_POOL.into(), PoolOptions::default())].into(),
        listeners: [("orders".into(), ListenerOptions::default())].into(),
        ..Config::default()
    };
    assert_eq!(files.last(), Some(&defaults));
}
