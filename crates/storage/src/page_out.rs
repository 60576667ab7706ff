//! Pending requests for the background thread to move a store's items from memory to its segments.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::location::StoreId;

/// Bytes that each store may keep in memory. Bounded by the number of stores.
#[derive(Debug, Default)]
pub(crate) struct PageOutRequests(Mutex<BTreeMap<StoreId, u64>>);

impl PageOutRequests {
    /// Adds a request. Of several requests for one store, the smallest `keep_bytes` applies.
    pub(crate) fn request(&self, store: StoreId, keep_bytes: u64) {
        let mut requests = self.0.lock();
        let kept = requests.entry(store).or_insert(keep_bytes);
        *kept = keep_bytes.min(*kept);
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.0.lock().is_empty()
    }

    pub(crate) fn take(&self) -> Option<(StoreId, u64)> {
        self.0.lock().pop_first()
    }
}
