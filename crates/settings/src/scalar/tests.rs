//! Tests of what each scalar type accepts and rejects, and that it parses what it prints.

use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::str::FromStr;

use super::*;

/// Asserts that each text parses to its value, and that the printed value parses to it again.
#[track_caller]
fn reads<T>(cases: &[(&str, T)])
where
    T: FromStr<Err = ScalarError> + Display + Debug + PartialEq,
{
    for (text, value) in cases {
        assert_eq!(text.parse::<T>().as_ref(), Ok(value), "{text:?}");
        assert_eq!(
            value.to_string().parse::<T>().as_ref(),
            Ok(value),
            "{value} printed"
        );
    }
}

#[track_caller]
fn refuses<T: FromStr<Err = ScalarError> + Debug>(texts: &[&str]) {
    for text in texts {
        let read = text.parse::<T>();
        assert!(read.is_err(), "{text:?} was read as {read:?}");
    }
}

#[track_caller]
fn hints<T: FromStr<Err = ScalarError> + Debug>(text: &str, hint: &str) {
    assert_eq!(
        text.parse::<T>().expect_err(text).hint.as_deref(),
        Some(hint),
        "{text:?}"
    );
}

#[test]
fn sizes_count_bytes_with_and_without_units() {
    let size = ByteSize::bytes;
    reads(&[
        ("0", size(0)),
        ("4096", size(4096)),
        ("4096B", size(4096)),
        ("1kB", size(1000)),
        ("1KB", size(1000)),
        ("1KiB", size(1024)),
        ("64MiB", size(67_108_864)),
        ("64 MiB", size(67_108_864)),
        ("100MB", size(100_000_000)),
        ("1.5GiB", size(1_610_612_736)),
        ("0.5kB", size(500)),
        ("1.0000000001GB", size(1_000_000_000)),
        ("2TB", size(2_000_000_000_000)),
        ("1TiB", size(1_099_511_627_776)),
        ("18446744073709551615", size(u64::MAX)),
    ]);
}

#[test]
fn ambiguous_sizes_are_refused() {
    refuses::<ByteSize>(&[
        "",
        "B",
        "-1",
        "1.5",
        "1.",
        ".5MB",
        "1e3",
        "64MiB ",
        " 64MiB",
        "64M",
        "1 K",
        "0x10",
        "1,5MB",
        "18446744073709551616",
        "99999999TiB",
        "1.MB",
        "100Mb",
        "1.2.3MB",
        "64MiBps",
        "1_000",
    ]);
    hints::<ByteSize>("64M", "use MB (powers of 1000) or MiB (powers of 1024)");
    hints::<ByteSize>("64k", "use kB (1000) or KiB (1024)");
    hints::<ByteSize>("64mib", "write the unit as MiB");
}

#[test]
fn sizes_print_in_the_largest_unit_that_is_exact() {
    let cases = [
        (67_108_864, "64MiB"),
        (50_000_000, "50MB"),
        (1500, "1500"),
        (0, "0"),
    ];
    for (bytes, text) in cases {
        assert_eq!(ByteSize::bytes(bytes).to_string(), text);
    }
}

#[test]
fn durations_count_milliseconds_with_and_without_units() {
    reads(&[
        ("0", TimeSpan::ms(0)),
        ("1500", TimeSpan::ms(1500)),
        ("500ms", TimeSpan::ms(500)),
        ("30s", TimeSpan::seconds(30)),
        ("30m", TimeSpan::seconds(1800)),
        ("1h30m", TimeSpan::seconds(5400)),
        ("1d", TimeSpan::seconds(86_400)),
        ("1h1ms", TimeSpan::ms(3_600_001)),
        ("3650d", TimeSpan::seconds(3650 * 86_400)),
    ]);
    assert_eq!(TimeSpan::seconds(90).to_string(), "90s");
    assert_eq!(TimeSpan::seconds(1800).to_string(), "30m");
}

#[test]
fn malformed_durations_are_refused() {
    refuses::<TimeSpan>(&[
        "",
        "s",
        "-1s",
        "1.5h",
        "30m1h",
        "1m1m",
        "3651d",
        "99999999999999999999",
        "1h 30",
        "30 minuets",
        "18446744073709551615d",
        "1hm",
        "off",
    ]);
    hints::<TimeSpan>("30min", "write the unit as m");
    hints::<TimeSpan>("5 seconds", "write the unit as s");
    hints::<TimeSpan>("30M", "units must be lower case");
    assert_eq!("7D".parse::<TimeSpan>().ok(), "7d".parse().ok());
    let ages = ["7d", "1h30m", "7D", "1M", "1500ms", "5000"].map(super::as_age);
    assert_eq!(
        ages.each_ref().map(Option::as_deref),
        [Some("7D"), Some("90m"), None, None, None, None]
    );
}

#[test]
fn size_limits_may_be_off_but_not_zero() {
    reads(&[
        ("off", SizeLimit::Off),
        ("10MiB", SizeLimit::AtMost(ByteSize::mib(10))),
    ]);
    refuses::<SizeLimit>(&["", "0", "0MB", "-1", "10G", "lots"]);
    hints::<SizeLimit>("0", "use off for no limit");
}

#[test]
fn timeouts_may_be_off() {
    reads(&[
        ("off", Timeout::Off),
        ("30m", Timeout::After(TimeSpan::seconds(1800))),
        ("0", Timeout::After(TimeSpan::ms(0))),
    ]);
    refuses::<Timeout>(&["", "never", "OFF", "30 fortnights"]);
}

#[test]
fn listeners_are_ports_addresses_or_off() {
    let at = |text: &str| Listen::Address(text.parse::<SocketAddr>().expect("a socket address"));
    reads(&[
        ("off", Listen::Off),
        ("5672", Listen::AllInterfaces(5672)),
        (":5672", Listen::AllInterfaces(5672)),
        ("0", Listen::AllInterfaces(0)),
        ("127.0.0.1:5673", at("127.0.0.1:5673")),
        ("127.0.0.1:0", at("127.0.0.1:0")),
        ("[::]:5672", at("[::]:5672")),
        ("[::1]:0", at("[::1]:0")),
        ("localhost:5672", at("127.0.0.1:5672")),
    ]);
}

#[test]
fn ambiguous_listen_addresses_are_refused() {
    refuses::<Listen>(&[
        "",
        ":",
        "65536",
        "-1",
        "05672",
        "OFF",
        "127.0.0.1",
        "::1",
        "::1:5672x",
        "example.org:5672",
        "*:5672",
        "localhost",
        "localhost:",
        "127.0.0.1:65536",
        "amqp://127.0.0.1:5672",
    ]);
    hints::<Listen>("65536", "a port is a whole number from 0 to 65535");
    hints::<Listen>("", "a port is a whole number from 0 to 65535");
    hints::<Listen>("05672", "remove the leading zero from the port");
    hints::<Listen>("127.0.0.1", "add a port, as in 127.0.0.1:5672");
    hints::<Listen>("::1", "add a port, as in [::1]:5672");
    hints::<Listen>(
        "*:5672",
        "to listen on all interfaces, use only the port: 5672",
    );
    hints::<Listen>(
        "example.org:5672",
        "host names are not resolved; use the interface's IP address",
    );
}

#[test]
fn watermarks_are_shares_or_sizes_with_units() {
    reads(&[
        ("0.6", Watermark::Relative(0.6)),
        ("0", Watermark::Relative(0.0)),
        ("1", Watermark::Relative(1.0)),
        ("2GiB", Watermark::Absolute(ByteSize::mib(2048))),
        ("1500B", Watermark::Absolute(ByteSize::bytes(1500))),
    ]);
    refuses::<Watermark>(&[
        "",
        "1.1",
        "-0.1",
        "60",
        "nan",
        "inf",
        "2147483648",
        "60%",
        "2G",
    ]);
    hints::<Watermark>("60%", "write it as the fraction 0.6");
    hints::<Watermark>("2G", "use GB (powers of 1000) or GiB (powers of 1024)");
    assert_eq!(Watermark::Relative(0.6).bytes_of(1000), 600);
    assert_eq!(Watermark::Absolute(ByteSize::bytes(7)).bytes_of(1000), 7);
}

#[test]
fn count_limits_may_be_unlimited() {
    reads(&[
        ("20", CountLimit::AtMost(20)),
        ("0", CountLimit::AtMost(0)),
        ("-1", CountLimit::Unlimited),
        ("unlimited", CountLimit::Unlimited),
    ]);
    refuses::<CountLimit>(&["", "1.5", "4294967296", "many"]);
    hints::<CountLimit>("infinity", "use unlimited");
}

#[test]
fn enum_values_must_be_spelled_exactly() {
    reads(&[
        ("close", TimeoutAction::Close),
        ("return", TimeoutAction::Return),
    ]);
    reads(&[("failures", DeliveryLimitCounts::Failures)]);
    reads(&[("json", LogFormat::Json)]);
    refuses::<TimeoutAction>(&["", "Close", "cancelled"]);
}

#[test]
fn an_error_reads_as_a_sentence() {
    let error = "64M".parse::<ByteSize>().expect_err("no unit");
    assert_eq!(
        error.to_string(),
        "\"64M\" is not a size: a whole number of bytes, or a number with a unit such as 64MiB or \
         100MB: use MB (powers of 1000) or MiB (powers of 1024)"
    );
}

#[test]
fn a_secret_prints_as_dots() {
    let secret = Secret::new("hunter2");
    assert_eq!(format!("{secret:?}"), "••••");
    assert_eq!(secret.reveal(), "hunter2");
}
