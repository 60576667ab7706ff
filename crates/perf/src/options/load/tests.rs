//! Tests of parsing and validating the workload flags.

use std::assert_matches;

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    load: LoadOptions,
}

fn parse(flags: &str) -> Result<LoadOptions, clap::Error> {
    let words = std::iter::once("perf").chain(flags.split_whitespace());
    Flags::try_parse_from(words).map(|flags| flags.load)
}

fn error(flags: &str) -> OptionError {
    parse(flags).unwrap().check().unwrap_err()
}

#[test]
fn the_defaults_are_a_load_that_can_be_run() {
    let load = parse("").unwrap();
    assert_eq!(load.check(), Ok(()));
    assert_eq!(load.queue_names(), ["sluicemq-perf"]);
    assert_eq!((load.producers, load.consumers, load.window()), (1, 1, 0));
}

#[test]
fn the_flags_that_scripts_rely_on_are_understood() {
    let load = parse(
        "--queue q --queue-args {\"x-queue-type\":\"quorum\"} --producers 2 --consumers 3 \
         --size 16 --persistent --confirm-window 100 --ack-every 10 --prefetch 50 \
         --write-batch 8 --messages 1000",
    )
    .unwrap();
    assert_eq!(load.check(), Ok(()));
    assert_eq!(
        (load.window(), load.ack_every, load.prefetch),
        (100, 10, 50)
    );
    assert!(load.persistent);
    assert!(parse("--time 1.5").is_ok());
}

#[test]
fn numbered_queues_take_their_number_from_the_pattern() {
    let names = |flags| parse(flags).unwrap().queue_names();
    assert_eq!(
        names("--queues 3"),
        ["sluicemq-perf-1", "sluicemq-perf-2", "sluicemq-perf-3"]
    );
    assert_eq!(names("--queue a%db --queues 2"), ["a1b", "a2b"]);
    assert_eq!(names("--queue a%d"), ["a1"]);
}

#[test]
fn impossible_loads_are_refused() {
    assert_eq!(error("--rate 0"), OptionError::NotPositive("rate"));
    assert_eq!(error("--rate nan"), OptionError::NotPositive("rate"));
    assert_eq!(error("--messages 0"), OptionError::NotPositive("messages"));
    assert_eq!(
        error("--producers 0 --consumers 0"),
        OptionError::NothingToDo
    );
    assert_eq!(
        error("--confirm-window 5 --tx 5"),
        OptionError::ConfirmsAndTransactions
    );
    assert_eq!(
        error("--ack-every 20 --prefetch 10"),
        OptionError::AckBeyondPrefetch {
            ack_every: 20,
            prefetch: 10
        }
    );
    assert_eq!(error("--verify --size 7"), OptionError::TooSmallToVerify);
    assert_eq!(
        error("--verify --producers 0"),
        OptionError::NothingToVerify
    );
    assert_eq!(error("--producers 20000"), OptionError::TooManyProducers);
    assert_eq!(
        error("--queue-type classic --queue-args {\"x-queue-type\":\"quorum\"}"),
        OptionError::TwoQueueTypes
    );
    assert_eq!(
        error("--consume-after 9 --messages 5"),
        OptionError::ConsumeNever {
            after: 9,
            messages: 5
        }
    );
    let name = "n".repeat(256);
    assert_eq!(
        error(&format!("--queue {name}")),
        OptionError::NameTooLong(name)
    );
}

#[test]
fn ill_formed_values_are_refused_with_the_flags_name() {
    for (flags, named) in [
        ("--size 1k", "--size"),
        ("--queue-args []", "--queue-args"),
        ("--property priority", "--property"),
        ("--prefetch 70000", "--prefetch"),
        ("--exchange-type fanout", "--exchange"),
        ("--churn sometimes", "--churn"),
    ] {
        let message = parse(flags).err().map(|error| error.to_string());
        let message = message.unwrap_or_else(|| panic!("{flags} was taken"));
        assert!(message.contains(named), "{flags}: {message}");
    }
}

#[test]
fn held_messages_need_acks_and_enough_prefetch() {
    assert_matches!(
        error("--lag 1000"),
        OptionError::LagBeyondPrefetch { lag: 1_000, .. }
    );
    assert_eq!(
        error("--lag 10 --ack-every 0 --prefetch 0"),
        OptionError::HeldWithoutAcks
    );
    let load = parse("--lag 10 --stuck-every 5 --prefetch 0").unwrap();
    assert_eq!(load.check(), Ok(()));
}

#[test]
fn variations_that_cannot_be_routed_or_sent_are_refused() {
    assert_eq!(error("--vary key"), OptionError::VariedKeyUnroutable);
    assert_eq!(
        error("--exchange x --exchange-type fanout --key-per-queue"),
        OptionError::KeyPerQueueType
    );
    assert_eq!(
        error("--exchange x --key-per-queue --queues 2000 --producers 501"),
        OptionError::TooManyRoutes
    );
    assert_eq!(
        error("--vary trace,message-id --property message-id=a"),
        OptionError::VariedAndFixed("message-id")
    );
    assert_eq!(
        error("--vary trace --headers {\"traceparent\":1}"),
        OptionError::VariedAndFixed("traceparent")
    );
    let key = "k".repeat(240);
    let flags = format!("--exchange x --exchange-type topic --vary key --routing-key {key}");
    assert_matches!(error(&flags), OptionError::NameTooLong(_));
}
