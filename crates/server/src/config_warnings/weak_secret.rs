//! Recognizes a cluster secret that a person has made up. Whoever answers at a peer's address gets a
//! proof of the secret, and can then test guesses against it without limit.

use std::collections::BTreeSet;

const BYTES_MIN: usize = 16;

/// The fewest different pairs of adjacent characters, without those of a repetition or a sequence.
const IRREGULAR_PAIRS_MIN: usize = 8;

/// Parts of common choices, in lower case. The last is the cookie of many tutorials for RabbitMQ.
const COMMON_PARTS: [&str; 9] = [
    "changeme",
    "cluster",
    "cookie",
    "password",
    "qwerty",
    "rabbit",
    "secret",
    "sluice",
    "swqokodsqalrpclnmeqg",
];

/// Returns whether a secret is evidently not random. Passing does not prove that it is.
pub(crate) fn is_weak(secret: &str) -> bool {
    let lower_case = secret.to_ascii_lowercase();
    secret.len() < BYTES_MIN
        || COMMON_PARTS.iter().any(|part| lower_case.contains(part))
        || is_regular(secret)
        || is_phrase(secret)
}

fn is_regular(secret: &str) -> bool {
    let pairs = secret.as_bytes().windows(2);
    let irregular = pairs.filter(|pair| pair[0].abs_diff(pair[1]) > 1);
    BTreeSet::from_iter(irregular).len() < IRREGULAR_PAIRS_MIN
}

/// Returns whether the secret has only words, each of which may end in a number.
fn is_phrase(secret: &str) -> bool {
    let parts = secret.split(|character: char| !character.is_ascii_alphanumeric());
    let mut words = parts.map(|part| part.trim_end_matches(|last: char| last.is_ascii_digit()));
    words.all(|word| word.bytes().skip(1).all(|byte| byte.is_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_that_is_short_common_regular_or_a_phrase_is_weak() {
        for secret in [
            "x7Kq9ZpL2m",
            "secret cookie here",
            "MyRabbitMQ4Production",
            "SWQOKODSQALRPCLNMEQG",
            "aaaaaaaaaaaaaaaa",
            "ABCDEFGHIJKLMNOPQRSTUVWXYZ",
            "0123456789abcdef0123456789abcdef",
            "X7kQX7kQX7kQX7kQX7kQ",
            "Correct horse battery staple!",
            "acme-orders-prod2024",
        ] {
            assert!(is_weak(secret), "{secret}");
        }
    }

    #[test]
    fn the_output_of_the_usual_generators_is_not_weak() {
        for secret in [
            "9c41e07b5d2af8360b7e1c94d5a2f6083e7b19c4d0a5f268",
            "KZJXWQHRNDTBVYFMPGLC",
            "q3N+v8Zr/Lk1XbT7yWc0HdPe5uJg2aSm",
            "3f2b8c1e-7d4a-4e96-b05c-9a1d6e8f2c47",
        ] {
            assert!(!is_weak(secret), "{secret}");
        }
    }
}
