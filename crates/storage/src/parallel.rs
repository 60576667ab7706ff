//! Spreads work on many files over threads, so that their waits for the disk overlap.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::error::Result;

/// Maps the items on up to `threads` threads, including this one. Returns the results in the order of
/// the items, or the error of the first one that fails.
pub(crate) fn try_map<T: Sync, R: Send>(
    thread_name: &str,
    threads: usize,
    items: &[T],
    map: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut results: Vec<(usize, Result<R>)> = Vec::new();
        while results.last().is_none_or(|(_, result)| result.is_ok()) {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else { break };
            results.push((index, map(item)));
        }
        results
    };
    let mut results = thread::scope(|scope| {
        // If a thread cannot be started, the others do its share.
        let start = |_| {
            thread::Builder::new()
                .name(thread_name.to_owned())
                .spawn_scoped(scope, work)
                .ok()
        };
        let others = Vec::from_iter((1..threads).map_while(start));
        let mut results = work();
        for other in others {
            results.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Barrier;

    use super::*;
    use crate::error::StorageError;

    #[test]
    fn results_and_errors_keep_the_order_of_the_items() {
        let (items, both) = (["a", "b", "c", "d"], Barrier::new(2));
        let mapped = try_map("test", 2, &items, |item| {
            both.wait();
            Ok(*item)
        });
        assert_eq!(mapped.unwrap(), items);
        let failed = try_map("test", 2, &items, |&item| match item {
            "a" => Ok(()),
            _ => Err(StorageError::WrongState(item)),
        });
        assert_matches!(failed, Err(StorageError::WrongState("b")));
    }
}
