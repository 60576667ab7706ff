//! One page of a list.

use serde::{Deserialize, Serialize};

/// The response to a list request with `page`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Page<T> {
    /// Number of items that match the filter.
    pub filtered_count: usize,
    /// Number of items on this page.
    pub item_count: usize,
    /// The items on this page.
    pub items: Vec<T>,
    /// Page number, starting at 1.
    pub page: usize,
    /// Number of pages.
    pub page_count: usize,
    /// Maximum number of items per page.
    pub page_size: usize,
    /// Number of items before filtering.
    pub total_count: usize,
}
