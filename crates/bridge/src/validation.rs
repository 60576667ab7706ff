//! Validates runtime parameters before they are stored.
//!
//! This never runs when a change is applied, because logs hold parameters that release 0.1.0 stored
//! without checking them.

use broker_core::parameter_error::ParameterError;
use broker_core::secrets::check_no_placeholder;
use broker_core::{Metadata, MetadataChange};

use crate::federation;
use crate::parameter::InvalidParameter;

/// Checks a change that sets the parameter of a link. Any other change passes.
///
/// # Errors
/// The value is invalid, or its author may not use a vhost that it names.
pub fn check_parameter(
    metadata: &Metadata,
    change: &MetadataChange,
) -> Result<(), InvalidParameter> {
    let MetadataChange::SetParameter {
        component,
        vhost,
        name,
        value,
        author,
        ..
    } = change
    else {
        return Ok(());
    };
    check_no_placeholder(component, name, value).map_err(|refusal| InvalidParameter {
        errors: vec![ParameterError::Other(refusal.to_string())],
    })?;
    match &**component {
        crate::shovel::COMPONENT => crate::shovel::check(metadata, vhost, name, value, author),
        federation::COMPONENT => federation::check_upstream(metadata, vhost, name, value, author),
        federation::SET_COMPONENT => federation::check_set(metadata, vhost, name, value, author),
        _ => Ok(()),
    }
}
