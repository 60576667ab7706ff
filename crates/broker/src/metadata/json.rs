//! The JSON of logged metadata changes and of metadata checkpoints.

use broker_core::UserName;
use broker_core::metadata::MetadataChange;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};

/// The maximum nesting depth of a checkpoint. It bounds the stack space needed to read one.
///
/// A change has at most 127 levels, and a checkpoint adds fewer than ten around its values.
const CHECKPOINT_DEPTH_MAX: usize = 160;

/// Returns whether the metadata records the author of such a change, so that the author has to be
/// logged.
fn records_author(change: &MetadataChange) -> bool {
    matches!(change, MetadataChange::DeclareExchange { .. })
}

/// Encodes a change for the log. Its author is an additional field.
pub(super) fn write_change(
    change: &MetadataChange,
    author: Option<&UserName>,
) -> serde_json::Result<Vec<u8>> {
    #[derive(Serialize)]
    struct Authored<'a> {
        #[serde(flatten)]
        change: &'a MetadataChange,
        author: &'a UserName,
    }
    match author.filter(|_| records_author(change)) {
        Some(author) => serde_json::to_vec(&Authored { change, author }),
        None => serde_json::to_vec(change),
    }
}

/// Returns the author that was logged with `change`, which was read from `json`.
pub(super) fn read_author(json: &[u8], change: &MetadataChange) -> Option<UserName> {
    #[derive(Deserialize)]
    struct Authored {
        author: Option<UserName>,
    }
    if !records_author(change) {
        return None;
    }
    serde_json::from_slice::<Authored>(json).ok()?.author
}

/// Reads a logged change, within the parser's default limit of 127 levels.
///
/// That limit is part of the log format. Release 0.1.0 logged deeper changes and then skipped them.
/// Applying one in a replay would shift the ids of all later queues, and so misplace their
/// messages.
pub(super) fn read_change(json: &[u8]) -> serde_json::Result<MetadataChange> {
    serde_json::from_slice(json)
}

/// Reads a checkpoint. One that release 0.1.0 wrote can exceed the parser's default limit.
pub(super) fn read_checkpoint<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    if depth(json) > CHECKPOINT_DEPTH_MAX {
        return Err(serde_json::Error::custom(format!(
            "the checkpoint is nested deeper than {CHECKPOINT_DEPTH_MAX} levels"
        )));
    }
    let mut parser = serde_json::Deserializer::from_slice(json);
    parser.disable_recursion_limit();
    let checkpoint = T::deserialize(&mut parser)?;
    parser.end()?;
    Ok(checkpoint)
}

/// Returns the maximum nesting depth of objects and arrays.
fn depth(json: &[u8]) -> usize {
    let (mut open, mut deepest) = (0_usize, 0_usize);
    let (mut in_string, mut escaped) = (false, false);
    for &byte in json {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string => {
                open += 1;
                deepest = deepest.max(open);
            }
            b']' | b'}' if !in_string => open = open.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn arrays(levels: usize) -> String {
        "[".repeat(levels) + "]".repeat(levels).as_str()
    }

    #[test]
    fn an_author_is_logged_without_altering_the_change() {
        let change = MetadataChange::DeclareExchange {
            vhost: "/".into(),
            exchange: "x".into(),
            exchange_type: "direct".into(),
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: [("author", "somebody else")].into_iter().collect(),
        };
        for author in [None, Some(UserName::new("ann"))] {
            let json = write_change(&change, author.as_ref()).unwrap();
            assert_eq!(read_change(&json).unwrap(), change);
            assert_eq!(read_author(&json, &change), author);
        }
    }

    #[test]
    fn brackets_in_strings_do_not_count_as_nesting() {
        assert_eq!(depth(br#"{"a[[":["\"[[","\\",{}],"b":[]}"#), 3);
    }

    #[test]
    fn a_checkpoint_is_read_up_to_its_depth_limit() {
        let read = |levels| read_checkpoint::<Value>(arrays(levels).as_bytes());
        assert!(read(CHECKPOINT_DEPTH_MAX).is_ok());
        for levels in [CHECKPOINT_DEPTH_MAX + 1, 100_000] {
            let error = read(levels).expect_err("too deep").to_string();
            assert!(error.contains("deeper than 160 levels"), "{error}");
        }
    }
}
