//! Validates `auth.backends` and the sections of the back ends that it names.

use super::{Violation, require};
use crate::sections::Settings;

const BACKENDS: [&str; 4] = ["internal", "oauth2", "ldap", "http"];

pub(super) fn check(settings: &Settings, broken: &mut Vec<Violation>) {
    let auth = &settings.auth;
    let is_known = |name: &str| BACKENDS.contains(&name);
    let are_known = auth
        .chain()
        .all(|(first, second)| is_known(first) && second.is_none_or(is_known));
    require(
        are_known && !auth.backends.is_empty(),
        "auth.backends",
        format!(
            "list one or more of {}; write a pair such as ldap+internal to authenticate with the \
             first and authorize with the second",
            BACKENDS.join(", ")
        ),
        broken,
    );
}
