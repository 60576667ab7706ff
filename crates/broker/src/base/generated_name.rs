//! Server-generated queue names and consumer tags.

use broker_core::{ConsumerTag, QueueName};
use rand::RngExt as _;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Returns 22 random URL-safe characters (132 bits).
pub(crate) fn suffix() -> String {
    let mut rng = rand::rng();
    (0..22)
        .map(|_| char::from(ALPHABET[usize::from(rng.random::<u8>() & 63)]))
        .collect()
}

/// The number of characters that encode a node's number in a suffix.
const NODE_CHARACTERS: usize = 3;

/// Like `suffix`, but the first characters encode a node's number. `node_of_suffix` decodes it.
pub(crate) fn suffix_of_node(node: u64) -> String {
    let digits = (0..NODE_CHARACTERS).map(|place| (node >> (6 * place)) as usize & 63);
    let digits = digits.map(|digit| char::from(ALPHABET[digit]));
    digits
        .chain(suffix().chars().skip(NODE_CHARACTERS))
        .collect()
}

/// Returns the number of the node that generated this suffix.
pub(crate) fn node_of_suffix(suffix: &str) -> Option<u64> {
    let digits = suffix.as_bytes().get(..NODE_CHARACTERS)?;
    (0..).zip(digits).try_fold(0, |node, (place, digit)| {
        let digit = ALPHABET.iter().position(|known| known == digit)?;
        Some(node | (digit as u64) << (6 * place))
    })
}

// rabbitmq: the prefix, a hyphen and 22 URL-safe base64 characters.
pub(crate) fn queue(prefix: &str) -> QueueName {
    QueueName::new(format!("{prefix}-{}", suffix()))
}

// rabbitmq: amq.ctag- and 22 URL-safe base64 characters.
pub(crate) fn consumer_tag() -> ConsumerTag {
    ConsumerTag::new(format!("amq.ctag-{}", suffix()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_suffix_identifies_its_node() {
        for node in [0, 1, 63, 64, 1 << 15] {
            let suffix = suffix_of_node(node);
            assert_eq!(suffix.len(), 22);
            assert_eq!(node_of_suffix(&suffix), Some(node));
        }
        assert_eq!(node_of_suffix("=="), None);
    }
}
