//! Reads parts of DER structures for which the X.509 library has no type.

use x509_cert::der::Decode;
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};

/// Returns the fields of the SEQUENCE that fills `der`.
pub(crate) fn sequence(der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    fields(AnyRef::from_der(der).ok()?)
}

/// Returns the fields of a SEQUENCE, or `None` for any other value.
pub(crate) fn fields<'a>(value: AnyRef<'a>) -> Option<Vec<AnyRef<'a>>> {
    value.decode_as::<Vec<AnyRef<'a>>>().ok()
}

/// Splits an `AlgorithmIdentifier` into its dotted identifier and its parameters.
pub(crate) fn algorithm(value: AnyRef<'_>) -> Option<(String, Option<AnyRef<'_>>)> {
    let fields = fields(value)?;
    let identifier = fields.first()?.decode_as::<ObjectIdentifier>().ok()?;
    Some((identifier.to_string(), fields.get(1).copied()))
}
