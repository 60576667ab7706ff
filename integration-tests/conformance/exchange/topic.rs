//! Where a topic exchange sends a message: words, `*` and `#`.

use std::collections::BTreeSet;

use integration_tests::request::queue_bind;
use integration_tests::{Close, Table, TestContext, conformance};

use super::{exchange, queue, send};

/// Asserts which of `routing_keys` reach a queue bound with `binding_key`.
#[track_caller]
fn check(ctx: &TestContext, binding_key: &str, routing_keys: &[&str], wanted: &[&str]) {
    let (channel, exchange) = exchange(ctx, "topic");
    let queue = queue(ctx, &channel, "topic");
    channel.bind(&queue, &exchange, binding_key);
    routing_keys
        .iter()
        .for_each(|key| send(&channel, &exchange, key));
    assert_eq!(
        channel.take_all(&queue),
        wanted,
        "binding key {binding_key:?}"
    );
}

/// Keys with no word, with empty words, and with one to four.
const KEYS: &[&str] = &[
    "", "a", "b", "a.", ".", "a.b", "b.a", "a.x.b", "a.b.c", "a.x.y.b",
];

// amqp 3.1.3.3
#[test]
fn a_star_matches_one_word() {
    conformance(|ctx| check(ctx, "*", KEYS, &["a", "b"]));
}

// amqp 3.1.3.3
#[test]
fn two_stars_match_two_words_even_empty_ones() {
    conformance(|ctx| check(ctx, "*.*", KEYS, &["a.", ".", "a.b", "b.a"]));
}

// amqp 3.1.3.3
#[test]
fn a_hash_matches_any_number_of_words() {
    conformance(|ctx| check(ctx, "#", KEYS, KEYS));
}

// amqp 3.1.3.3
#[test]
fn two_hashes_match_the_same_as_one() {
    conformance(|ctx| check(ctx, "#.#", KEYS, KEYS));
}

// amqp 3.1.3.3
#[test]
fn two_hashes_before_a_word_match_any_number_of_words() {
    conformance(|ctx| check(ctx, "#.#.b", KEYS, &["b", "a.b", "a.x.b", "a.x.y.b"]));
}

// amqp 3.1.3.3
#[test]
fn two_hashes_after_a_word_match_any_number_of_words() {
    conformance(|ctx| {
        check(
            ctx,
            "a.#.#",
            KEYS,
            &["a", "a.", "a.b", "a.x.b", "a.b.c", "a.x.y.b"],
        )
    });
}

// amqp 3.1.3.3
#[test]
fn a_word_between_two_hashes_matches_anywhere() {
    conformance(|ctx| {
        check(
            ctx,
            "#.a.#",
            KEYS,
            &["a", "a.", "a.b", "b.a", "a.x.b", "a.b.c", "a.x.y.b"],
        )
    });
}

// amqp 3.1.3.3
#[test]
fn words_before_a_hash_are_required() {
    conformance(|ctx| {
        check(
            ctx,
            "a.#",
            KEYS,
            &["a", "a.", "a.b", "a.x.b", "a.b.c", "a.x.y.b"],
        )
    });
}

// amqp 3.1.3.3
#[test]
fn words_after_a_hash_are_required() {
    conformance(|ctx| check(ctx, "#.b", KEYS, &["b", "a.b", "a.x.b", "a.x.y.b"]));
}

// amqp 3.1.3.3
#[test]
fn a_hash_in_the_middle_matches_zero_or_more_words() {
    conformance(|ctx| check(ctx, "a.#.b", KEYS, &["a.b", "a.x.b", "a.x.y.b"]));
}

// amqp 3.1.3.3
#[test]
fn a_star_and_a_hash_match_at_least_one_word() {
    let wanted: Vec<&str> = KEYS.iter().copied().filter(|key| !key.is_empty()).collect();
    conformance(|ctx| check(ctx, "*.#", KEYS, &wanted));
}

// rabbitmq: the empty key has no words.
#[test]
fn the_empty_binding_key_matches_the_empty_key_only() {
    conformance(|ctx| check(ctx, "", KEYS, &[""]));
}

// amqp 3.1.3.3: only whole words are wildcards.
#[test]
fn a_star_inside_a_word_is_literal() {
    conformance(|ctx| check(ctx, "a*.b", &["a*.b", "ax.b", "a.b"], &["a*.b"]));
}

// amqp 3.1.3.3
#[test]
fn keys_without_wildcards_are_compared_whole() {
    conformance(|ctx| check(ctx, "a.b", KEYS, &["a.b"]));
}

// rabbitmq: at most two hashes in a binding key
#[test]
fn more_than_two_hashes_close_the_channel_with_406() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "topic");
        let queue = queue(ctx, &channel, "hashes");
        let bind = queue_bind(&queue, &exchange, "#.a.#.b.#", &Table::default());
        let text = "PRECONDITION_FAILED - Topic binding key '#.a.#.b.#' uses 3 '#' wildcards, at \
                    most 2 are allowed";
        assert_eq!(
            channel.refused(&bind),
            Close::channel(406, text, "queue.bind")
        );
    });
}

// amqp 3.1.3.3: a removed binding no longer matches, and the others still do.
#[test]
fn removing_one_binding_leaves_the_others() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "topic");
        let queue = queue(ctx, &channel, "left");
        for binding_key in ["a.*", "a.#", "*.b"] {
            channel.bind(&queue, &exchange, binding_key);
        }
        channel.unbind(&queue, &exchange, "a.#");
        ["a", "a.x", "x.b"]
            .iter()
            .for_each(|key| send(&channel, &exchange, key));
        assert_eq!(channel.take_all(&queue), ["a.x", "x.b"]);
    });
}

// amqp 3.1.3.3: many patterns at once, compared with a reference implementation
#[test]
fn many_patterns_agree_with_the_reference() {
    conformance(|ctx| many_patterns_agree(ctx, 1));
}

// amqp 3.1.3.3: the same with neighbouring wildcards of all kinds
#[test]
fn many_patterns_with_two_hashes_agree_with_the_reference() {
    conformance(|ctx| many_patterns_agree(ctx, 2));
}

/// Binds a queue under every pattern of three words with at most `hashes` hashes, all at once.
#[track_caller]
fn many_patterns_agree(ctx: &TestContext, hashes: usize) {
    let words = ["a", "b", "*", "#"];
    let mut patterns: BTreeSet<String> = BTreeSet::new();
    for one in words {
        for two in words {
            patterns.extend(words.map(|three| format!("{one}.{two}.{three}")));
        }
    }
    patterns.retain(|pattern| pattern.matches('#').count() <= hashes);
    let (channel, exchange) = exchange(ctx, "topic");
    let bound: Vec<(String, &String)> = patterns
        .iter()
        .map(|pattern| (queue(ctx, &channel, "pattern"), pattern))
        .collect();
    bound
        .iter()
        .for_each(|(queue, pattern)| channel.bind(queue, &exchange, pattern));
    let keys = ["a", "a.b", "b.a", "a.b.a", "b.b.b", "a.c.b", "a.b.a.b", "c"];
    keys.iter().for_each(|key| send(&channel, &exchange, key));
    for (queue, pattern) in &bound {
        let pattern_words: Vec<&str> = pattern.split('.').collect();
        let topic_matches =
            |key: &&&str| topic_matches(&pattern_words, &key.split('.').collect::<Vec<_>>());
        let wanted: Vec<&str> = keys.iter().filter(topic_matches).copied().collect();
        assert_eq!(channel.take_all(queue), wanted, "binding key {pattern:?}");
    }
}

/// A simple reference implementation of topic matching.
fn topic_matches(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern.split_first(), key.split_first()) {
        (None, None) => true,
        (Some((&"#", rest)), _) => (0..=key.len())
            .any(|skipped| topic_matches(rest, key.get(skipped..).unwrap_or_default())),
        (Some((&"*", pattern)), Some((_, key))) => topic_matches(pattern, key),
        (Some((word, pattern)), Some((key_word, key))) => {
            word == key_word && topic_matches(pattern, key)
        }
        _ => false,
    }
}
