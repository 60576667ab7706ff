//! Resolves merge keys (`<<: *defaults`).
//!
//! A mapping's own keys win over merged ones, and of several merged mappings the first wins.
//! `Value::apply_merge` is not used: it leaves `<<` behind when a merged mapping itself merges,
//! it reorders the mapping, and its errors have no path.

use serde_yaml::Value;

use super::format_key;
use crate::key_path::{KeyPath, Step};

const MERGE_KEY: &str = "<<";

/// Returns whether the text has an unquoted merge key. In JSON, `"<<"` is an ordinary key.
pub(super) fn is_used(text: &str) -> bool {
    let mut after_keys = text.split(MERGE_KEY).skip(1);
    after_keys.any(|after| after.trim_start().starts_with(':'))
}

/// Replaces each merge key by the entries that it names.
///
/// # Errors
/// The path of a merge key whose value is not a mapping or a list of mappings.
pub(super) fn apply(tree: &mut Value) -> Result<(), KeyPath> {
    merge(tree).map_err(path_of)
}

/// Merges recursively. An error holds the path of the invalid merge key, innermost step first.
fn merge(value: &mut Value) -> Result<(), Vec<Step>> {
    match value {
        Value::Sequence(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                merge(item).map_err(|steps| push_parent(Step::Index(index), steps))?;
            }
        }
        Value::Mapping(entries) => {
            for (key, entry) in entries.iter_mut() {
                merge(entry).map_err(|steps| push_parent(Step::Key(format_key(key)), steps))?;
            }
            let sources = match entries.shift_remove(MERGE_KEY) {
                None => Vec::new(),
                Some(Value::Sequence(sources)) => sources,
                Some(source) => vec![source],
            };
            for source in sources {
                let Value::Mapping(source) = source else {
                    return Err(vec![merge_step()]);
                };
                for (key, entry) in source {
                    entries.entry(key).or_insert(entry);
                }
            }
        }
        Value::Tagged(tagged) => merge(&mut tagged.value)?,
        _ => {}
    }
    Ok(())
}

/// Translates a path of the merged tree into a path of `unmerged`, through its merge keys.
pub(super) fn written_path(unmerged: &Value, path: &KeyPath) -> Option<KeyPath> {
    written_steps(unmerged, path.steps()).map(path_of)
}

/// Returns the steps innermost first.
fn written_steps(value: &Value, steps: &[Step]) -> Option<Vec<Step>> {
    let Some((first, rest)) = steps.split_first() else {
        return Some(Vec::new());
    };
    let direct = match first {
        Step::Key(key) => value.get(key.as_str()),
        Step::Index(index) => value.get(*index),
    };
    if let Some(direct) = direct {
        return Some(push_parent(first.clone(), written_steps(direct, rest)?));
    }
    let merged = match value.get(MERGE_KEY)? {
        Value::Sequence(sources) => sources.iter().enumerate().find_map(|(index, source)| {
            Some(push_parent(
                Step::Index(index),
                written_steps(source, steps)?,
            ))
        }),
        source => written_steps(source, steps),
    };
    Some(push_parent(merge_step(), merged?))
}

fn merge_step() -> Step {
    Step::Key(MERGE_KEY.to_owned())
}

fn push_parent(step: Step, mut innermost_first: Vec<Step>) -> Vec<Step> {
    innermost_first.push(step);
    innermost_first
}

fn path_of(innermost_first: Vec<Step>) -> KeyPath {
    let steps = innermost_first.into_iter().rev();
    steps.fold(KeyPath::default(), |path, step| match step {
        Step::Key(key) => path.child(&key),
        Step::Index(index) => path.item(index),
    })
}
