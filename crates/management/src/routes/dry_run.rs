//! The checks that the broker makes before it applies a metadata change, for previews.

use broker_core::metadata::{Metadata, MetadataChange};
use broker_core::{Refusal, value_checks};

/// Checks the patterns and values of a change. Applying it to the metadata checks the rest.
pub(crate) fn check_change(metadata: &Metadata, change: &MetadataChange) -> Result<(), Refusal> {
    metadata.new_patterns(change).check()?;
    value_checks::check_change(change)?;
    value_checks::check_request(metadata, change)
}
