//! The settings of the authentication back ends.

use super::Auth;

impl Auth {
    /// Returns for each entry of `backends` the back end that authenticates, and the one that
    /// authorizes if the entry names a second one.
    pub fn chain(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.backends
            .iter()
            .map(|entry| match entry.split_once('+') {
                Some((first, second)) => (first.trim(), Some(second.trim())),
                None => (entry.trim(), None),
            })
    }

    /// Returns whether `backends` names this back end in either role.
    pub fn uses(&self, backend: &str) -> bool {
        self.chain()
            .any(|(first, second)| first == backend || second == Some(backend))
    }
}
