//! Decodes the bytes of a text file, using its byte order mark if it has one.
//!
//! PowerShell's `>` writes UTF-16, and some editors put a byte order mark before UTF-8.

/// Decodes a file as UTF-8, or as UTF-16 if it begins with a UTF-16 byte order mark.
///
/// # Errors
/// The bytes are not valid in that encoding. The message names the line and says what to do.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    if has_errors && let Some((valid, _)) = text.split_once(char::REPLACEMENT_CHARACTER) {
        let (line, name) = (valid.split('\n').count(), encoding.name());
        return Err(format!(
            "line {line} is not valid {name}; save the file as UTF-8"
        ));
    }
    Ok(text.into_owned())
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
