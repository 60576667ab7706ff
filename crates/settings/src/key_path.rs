//! The path to a value in a YAML tree, such as `auth.loopback_users[0]`.

use std::fmt;

use serde_path_to_error::{Path, Segment};
use serde_yaml::Value;

/// One segment of a path: a mapping key or a list index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Key(String),
    Index(usize),
}

/// The segments that lead from the root to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyPath(Vec<Step>);

impl KeyPath {
    /// Splits a dotted key into a path.
    pub(crate) fn dotted(text: &str) -> Self {
        Self(
            text.split('.')
                .map(|key| Step::Key(key.to_owned()))
                .collect(),
        )
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.0
    }

    pub(crate) fn child(&self, key: &str) -> Self {
        let mut steps = self.0.clone();
        steps.push(Step::Key(key.to_owned()));
        Self(steps)
    }

    pub(crate) fn item(&self, index: usize) -> Self {
        let mut steps = self.0.clone();
        steps.push(Step::Index(index));
        Self(steps)
    }

    /// If `other` is a proper prefix of this path, returns the first segment after it and the
    /// remaining segments.
    pub(crate) fn split_after(&self, other: &Self) -> Option<(&Step, Self)> {
        let (first, rest) = self.0.strip_prefix(&other.0[..])?.split_first()?;
        Some((first, Self(rest.to_vec())))
    }

    /// Returns the path without its trailing list indexes.
    pub(crate) fn without_trailing_indexes(&self) -> Self {
        let is_key = |step: &Step| matches!(step, Step::Key(_));
        let len = self.0.iter().rposition(is_key).map_or(0, |last| last + 1);
        Self(self.0[..len].to_vec())
    }

    /// Returns the value at this path.
    pub(crate) fn value<'a>(&self, tree: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(tree, |node, step| match step {
            Step::Key(key) => node.get(key.as_str()),
            Step::Index(index) => node.get(*index),
        })
    }

    /// Removes the value at this path from the tree. Returns `None` unless the path ends in a key
    /// that is present.
    pub(crate) fn remove(&self, tree: &mut Value) -> Option<Value> {
        let (Step::Key(last), way) = self.0.split_last()? else {
            return None;
        };
        let node = way.iter().try_fold(tree, |node, step| match step {
            Step::Key(key) => node.get_mut(key.as_str()),
            Step::Index(index) => node.get_mut(*index),
        })?;
        node.as_mapping_mut()?.remove(last.as_str())
    }
}

impl From<&Path> for KeyPath {
    fn from(path: &Path) -> Self {
        let step = |segment: &Segment| match segment {
            Segment::Map { key } => Some(Step::Key(key.clone())),
            Segment::Seq { index } => Some(Step::Index(*index)),
            Segment::Enum { .. } | Segment::Unknown => None,
        };
        Self(path.iter().filter_map(step).collect())
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        for (nth, step) in self.0.iter().enumerate() {
            match step {
                Step::Key(key) if nth == 0 => f.write_str(key)?,
                Step::Key(key) => write!(f, ".{key}")?,
                Step::Index(index) => write!(f, "[{index}]")?,
            }
        }
        Ok(())
    }
}
