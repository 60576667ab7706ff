//! Finds many keys in one table. [`Table::get`] for each of them would take quadratic time.

use crate::strings::ShortString;
use crate::value::{Table, Value};

/// A table with at most this many entries is searched in order, which needs no allocation.
const SCANNED_ENTRIES_MAX: usize = 32;

/// A view of a table whose lookups take logarithmic time.
#[derive(Debug)]
pub struct TableIndex<'a> {
    table: &'a Table,
    /// The entries by key, with duplicates in their order. It is empty for a small table.
    sorted: Vec<&'a (ShortString, Value)>,
}

impl<'a> TableIndex<'a> {
    /// Indexes a table.
    #[must_use]
    pub fn new(table: &'a Table) -> Self {
        let mut sorted: Vec<&'a (ShortString, Value)> = Vec::new();
        if table.len() > SCANNED_ENTRIES_MAX {
            sorted.extend(table.iter());
            sorted.sort_by(|one, other| one.0.cmp(&other.0));
        }
        Self { table, sorted }
    }

    /// Returns the value of the first entry with this key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&'a Value> {
        let key = key.as_ref();
        if self.sorted.is_empty() {
            return self.table.get(key);
        }
        let at = self
            .sorted
            .partition_point(|entry| entry.0.as_bytes() < key);
        let (name, value) = self.sorted.get(at).copied()?;
        (name.as_bytes() == key).then_some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns entries whose keys repeat.
    fn entries(count: u32) -> impl Iterator<Item = (String, u32)> {
        (0..count).map(|number| (format!("k{}", number * 7 % 41), number))
    }

    #[test]
    fn an_index_finds_what_the_table_finds() {
        for count in [0, 5, 32, 33, 200] {
            let table = Table::from_iter(entries(count));
            let index = TableIndex::new(&table);
            for key in (0..45).map(|number| format!("k{number}")) {
                assert_eq!(index.get(&key), table.get(&key), "{key} of {count}");
            }
        }
    }

    #[test]
    fn inserting_all_entries_equals_inserting_each() {
        let first = Table::from_iter(entries(50));
        let (mut each, mut all) = (first.clone(), first);
        let more = || entries(200).chain([("new".to_owned(), 1), ("new".to_owned(), 2)]);
        for (key, value) in more() {
            each.insert(key, value);
        }
        all.insert_all(more());
        assert_eq!(all, each);
    }
}
