//! Computes the revision by which a cluster knows policy files.
//!
//! Nodes store and compare revisions, so files that release 0.5.0 accepts must keep the one that it
//! computes. It left out the virtual hosts of files without `version: 2`.

use std::collections::BTreeMap;

use broker_core::desired_state::{DesiredObjects, Surroundings, has_only_name};
use settings::PolicyFiles;

use crate::revisions::{Contents, Revision};

pub(super) fn revision_of(files: &PolicyFiles) -> Revision {
    if files.files.is_empty() {
        return Revision::empty();
    }
    let mut state = files.state.clone();
    state.objects.surroundings = Surroundings::default();
    let vhosts = &mut state.objects.definitions.vhosts;
    let all = vhosts.take().into_iter().flatten();
    let mut rest = BTreeMap::from_iter(all.map(|vhost| (vhost.name.clone(), vhost)));
    let versioned = files.versioned_vhosts.iter().flatten();
    let mut listed = Vec::from_iter(versioned.filter_map(|name| rest.remove(name.as_str())));
    listed.extend(rest.into_values().filter(|vhost| !has_only_name(vhost)));
    *vhosts = (!listed.is_empty()).then_some(listed);
    if files.versioned_vhosts.is_some() || state.objects != DesiredObjects::default() {
        Revision::of(&state)
    } else if state.is_empty() {
        Revision::empty()
    } else {
        Revision::of(&(&state.policies, &state.defaults))
    }
}

pub(super) fn contents_of(files: &PolicyFiles) -> Contents {
    let without_secrets = Revision::of(&files.digests);
    let each = files.digests.iter().map(Revision::of);
    revision_of(files).with_parts([without_secrets].into_iter().chain(each))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str =
        "vhosts: {b: {policies: [{name: p, pattern: q, definition: {max-length: 1}}]}, c: {}}";

    fn read(texts: &[&str]) -> PolicyFiles {
        let dir = tempfile::tempdir().expect("a directory");
        for (nth, text) in texts.iter().enumerate() {
            std::fs::write(dir.path().join(format!("{nth}.yaml")), text).expect("written");
        }
        settings::load_policies(dir.path()).expect("valid")
    }

    #[test]
    fn files_keep_the_revision_that_release_0_5_0_computes() {
        assert_eq!(revision_of(&read(&["vhosts: {c: {}}"])), Revision::empty());
        let plain = read(&[PLAIN]);
        let expected = Revision::of(&(&plain.state.policies, &plain.state.defaults));
        assert_eq!(revision_of(&plain), expected);

        let versioned = "version: 2\nvhosts: {a: {}, b: {}}";
        let mut expected = read(&[versioned]).state;
        expected.objects.surroundings = Surroundings::default();
        expected.policies = plain.state.policies;
        assert_eq!(
            revision_of(&read(&[PLAIN, versioned])),
            Revision::of(&expected)
        );
    }

    #[test]
    fn every_key_of_a_file_without_a_version_is_part_of_its_revision() {
        for more in ["c: {description: text}", "c: {queues: [{name: q}]}"] {
            let changed = read(&[&PLAIN.replace("c: {}", more)]);
            assert_ne!(revision_of(&changed), revision_of(&read(&[PLAIN])));
        }
    }
}
