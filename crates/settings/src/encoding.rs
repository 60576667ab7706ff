//! Decodes the bytes of a text file, using its byte order mark if it has one.
//!
//! PowerShell's `>` writes UTF-16, and some editors put a byte order mark before UTF-8.

/// Decodes a file as UTF-8, or as UTF-16 if it begins with a UTF-16 byte order mark.
///
/// # Errors
/// The bytes are not valid in that encoding. The message says what to do and, for UTF-8, names the
/// line.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    match bytes.as_slice() {
        [0xFF, 0xFE, text @ ..] => decode_utf16(text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => decode_utf16(text, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, ..] => decode_utf8(bytes.get(3..).unwrap_or_default().to_vec()),
        _ => decode_utf8(bytes),
    }
}

fn decode_utf8(bytes: Vec<u8>) -> Result<String, String> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = error.as_bytes().get(..valid).unwrap_or_default();
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        format!("line {line} is not valid UTF-8; save the file as UTF-8")
    })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err(
            "the file has a UTF-16 byte order mark but is not valid UTF-16; save the file as \
             UTF-8"
                .into(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_and_byte_order_marks_are_decoded() {
        let text = "naïve: ☕\n";
        let units: Vec<u16> = std::iter::once(0xFEFF).chain(text.encode_utf16()).collect();
        let little = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        let marked = format!("\u{feff}{text}").into_bytes();
        for bytes in [text.as_bytes().to_vec(), marked, little, big] {
            assert_eq!(decode_text(bytes), Ok(text.to_owned()));
        }
    }

    #[test]
    fn invalid_encoding_is_reported_with_its_line() {
        let why = decode_text(b"a: 1\nb: caf\xE9\n".to_vec()).unwrap_err();
        assert!(why.starts_with("line 2 is not valid UTF-8"), "{why}");
        assert!(decode_text(vec![0xFF, 0xFE, 0x61]).is_err());
    }
}
