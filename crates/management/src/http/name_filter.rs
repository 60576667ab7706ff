//! A regular expression from a query, with bounds on its size and on its work for one request.

use std::sync::atomic::{AtomicU8, Ordering};

use broker_core::pattern::Pattern;

use crate::error::{ApiError, Result};

/// After so many names have reached the step limit, the filter matches no further name.
const ABANDONED_MATCHES_MAX: u8 = 16;

#[derive(Debug)]
pub(crate) struct NameFilter {
    pattern: Pattern,
    abandoned: AtomicU8,
}

impl NameFilter {
    pub(crate) fn new(text: &str) -> Result<Self> {
        let pattern = Pattern::compile_bounded(text)
            .map_err(|_| ApiError::bad_request(format!("invalid regular expression: {text}")))?;
        let abandoned = AtomicU8::new(0);
        Ok(Self { pattern, abandoned })
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        if self.abandoned.load(Ordering::Relaxed) >= ABANDONED_MATCHES_MAX {
            return false;
        }
        self.pattern.try_match(name).unwrap_or_else(|| {
            self.abandoned.fetch_add(1, Ordering::Relaxed);
            false
        })
    }
}
