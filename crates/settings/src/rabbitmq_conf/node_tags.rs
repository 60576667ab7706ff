//! Collects the entries `node_tags.*` into one map.

use serde_yaml::{Mapping, Value};

use super::translation::Translation;

pub(super) fn translate(conf: &mut Translation<'_>) {
    let listed = conf.find_all("node_tags.*");
    let mut tags = Mapping::new();
    for index in &listed {
        let value = conf.value(*index);
        // An empty variable gives an empty value.
        if !value.is_empty() {
            tags.insert(conf.last_segment(*index).into(), value.into());
        }
    }
    if let Some(first) = listed.first() {
        conf.set(*first, "node.tags", Value::Mapping(tags));
    }
}
