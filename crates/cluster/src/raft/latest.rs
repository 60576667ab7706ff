//! [`Latest`], a cell for values that a restart of openraft replaces.

use std::sync::OnceLock;

/// A value that each restart replaces, and that is read without a lock. Earlier values are kept
/// until the group is dropped.
pub(super) struct Latest<T>(OnceLock<Box<(T, Latest<T>)>>);

impl<T> Latest<T> {
    pub(super) fn new() -> Self {
        Self(OnceLock::new())
    }

    pub(super) fn get(&self) -> Option<&T> {
        let (value, later) = &**self.0.get()?;
        later.get().or(Some(value))
    }

    pub(super) fn set(&self, value: T) {
        let mut entry = Box::new((value, Self::new()));
        let mut slot = self;
        while let Err(refused) = slot.0.set(entry) {
            entry = refused;
            slot = slot.0.get().map_or(slot, |taken| &taken.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_that_was_set_last_is_read() {
        let latest = Latest::new();
        assert_eq!(latest.get(), None);
        for value in 1..=3 {
            latest.set(value);
            assert_eq!(latest.get(), Some(&value));
        }
    }
}
