//! The failure to encode or decode a frame, a control record or a snapshot.

use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};

/// An error of postcard as a sentence. Its own messages are the names of variants, such as `Pop`.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum FormatError {
    /// A value has no encoding.
    #[error("the value cannot be encoded ({0})")]
    Encode(#[from] SerializerError<!, !>),
    /// The bytes end within a value.
    #[error("the data ends too early")]
    Truncated,
    /// The bytes are not those of the expected type.
    #[error("the data is malformed ({0})")]
    Malformed(DeserializerError<UnexpectedEnd, !>),
}

impl From<DeserializerError<UnexpectedEnd, !>> for FormatError {
    fn from(error: DeserializerError<UnexpectedEnd, !>) -> Self {
        match error {
            DeserializerError::Decode(DecodeError::Pop(_)) => Self::Truncated,
            other => Self::Malformed(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FormatError;

    #[test]
    fn the_message_says_what_is_wrong_with_the_data() {
        let message = |bytes: &[u8]| {
            let error = postcard::from_bytes::<(u8, bool)>(bytes).unwrap_err();
            FormatError::from(error).to_string()
        };
        assert_eq!(message(&[1]), "the data ends too early");
        assert_eq!(message(&[1, 2]), "the data is malformed (BadBool)");
    }
}
