//! Formats distinguished names as RabbitMQ does, so that a certificate names the same user in both.
// rabbitmq: rabbit_cert_info

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Any, Encode, Tag, Tagged};
use x509_cert::name::Name;

/// The identifier of the common name.
pub(crate) const COMMON_NAME: &str = "2.5.4.3";

/// The attributes that have a label. All others appear as their dotted identifier.
const LABELS: [(&str, &str); 17] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "SERIALNUMBER"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "TITLE"),
    ("2.5.4.42", "GIVENNAME"),
    ("2.5.4.43", "INITIALS"),
    ("2.5.4.44", "GENERATIONQUALIFIER"),
    ("2.5.4.65", "PSEUDONYM"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "EMAILADDRESS"),
];

/// Returns the name as one line of ASCII, last part first.
pub(crate) fn format(name: &Name) -> String {
    let mut parts: Vec<String> = name
        .iter_rdn()
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let identifier = attribute.oid.to_string();
    let label = LABELS.iter().find(|(known, _)| *known == identifier);
    let value = &attribute.value;
    // RabbitMQ decodes an unknown attribute only as a DirectoryString, which excludes IA5String.
    let decoded = text(value).filter(|_| label.is_some() || value.tag() != Tag::Ia5String);
    let value = escape(&decoded.unwrap_or_else(|| erlang_binary(value)));
    match label {
        Some((_, label)) => format!("{label}={value}"),
        None => format!("{identifier}={value}"),
    }
}

/// Decodes a string value. Returns `None` for other types and for invalid encodings.
pub(crate) fn text(value: &Any) -> Option<String> {
    let bytes = value.value();
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        // Read as Latin-1.
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => bytes
            .chunks(2)
            .map(|pair| char::from_u32(u32::from(u16::from_be_bytes(pair.try_into().ok()?))))
            .collect(),
        _ => None,
    }
}

/// Returns the DER form of a value as Erlang prints a binary.
fn erlang_binary(value: &Any) -> String {
    let der = value.to_der().unwrap_or_default();
    let bytes: Vec<String> = der.iter().map(u8::to_string).collect();
    format!("<<{}>>", bytes.join(","))
}

/// Escapes as RFC 4514 requires, and also `~` and every byte that is not printable ASCII.
fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for (index, byte) in value.bytes().enumerate() {
        if !(b' '..b'~').contains(&byte) {
            escaped.push_str(&format!("\\{byte:02X}"));
            continue;
        }
        let is_special = match byte {
            b'#' => index == 0,
            b' ' => index == 0 || index + 1 == value.len(),
            _ => b"\"+,;<>\\".contains(&byte),
        };
        if is_special {
            escaped.push('\\');
        }
        escaped.push(char::from(byte));
    }
    escaped
}
