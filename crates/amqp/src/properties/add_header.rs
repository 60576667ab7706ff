//! Copies a property block and adds one header, without decoding or allocating anything.

use super::{Field, Properties};
use crate::value::Table;

impl Properties<'_> {
    /// Appends the block with a signed 64-bit integer as its last header, whose key must be at most
    /// 255 bytes long. Other headers with that key or with the key `without` are left out. All
    /// other bytes stay as they are.
    #[inline]
    pub fn encode_with_header(
        &self,
        out: &mut Vec<u8>,
        (key, value): (&str, i64),
        without: Option<&str>,
    ) {
        let (mut before, mut existing, mut after) = (size_of::<u16>(), &[][..], size_of::<u16>());
        for (field, bytes) in self.encoded_fields() {
            match field {
                Field::ContentType | Field::ContentEncoding => before += bytes.len(),
                Field::Headers => existing = bytes.get(size_of::<u32>()..).unwrap_or_default(),
                _ => break,
            }
            after += bytes.len();
        }
        out.extend_from_slice(&(self.flags() | Field::Headers.flag()).to_be_bytes());
        out.extend_from_slice(self.raw.get(size_of::<u16>()..before).unwrap_or_default());

        let length_at = out.len();
        out.extend_from_slice(&[0; size_of::<u32>()]);
        let table_at = out.len();
        for (name, entry) in Table::encoded_entries(existing) {
            if name != key.as_bytes() && Some(name) != without.map(str::as_bytes) {
                out.extend_from_slice(entry);
            }
        }
        out.push(u8::try_from(key.len()).unwrap_or(u8::MAX));
        out.extend_from_slice(key.as_bytes());
        out.push(b'l');
        out.extend_from_slice(&value.to_be_bytes());
        let length = u32::try_from(out.len() - table_at).unwrap_or(u32::MAX);
        if let Some(field) = out.get_mut(length_at..table_at) {
            field.copy_from_slice(&length.to_be_bytes());
        }
        out.extend_from_slice(self.raw.get(after..).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::PropertiesBuilder;
    use crate::value::Value;

    fn with_offset(raw: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        Properties::trusted(raw).encode_with_header(&mut out, ("offset", 7), Some("hidden"));
        out
    }

    #[test]
    fn a_block_without_headers_gets_a_table_between_its_other_fields() {
        let headers = Table::from_iter([("offset", Value::I64(7))]);
        let full = || PropertiesBuilder::new().content_type("a/b").priority(3);
        assert_eq!(
            with_offset(&full().build()),
            full().headers(&headers).build()
        );
        assert_eq!(
            with_offset(&[0, 0]),
            PropertiesBuilder::new().headers(&headers).build()
        );
    }

    #[test]
    fn other_headers_keep_their_order_and_their_encoding() {
        let raw = b"\x30\0\0\0\0\x17\x01zt\x02\x06offsetV\x06hiddenV\x01aV\x02";
        let expected = b"\x30\0\0\0\0\x17\x01zt\x02\x01aV\x06offsetl\0\0\0\0\0\0\0\x07\x02";
        assert_eq!(with_offset(raw), expected);
    }
}
