//! Builds a property block, from scratch or by changing fields of an existing block.
//!
//! Unchanged fields, including the headers, are copied byte for byte.

use std::borrow::Cow;

use super::{Field, Properties};
use crate::strings::ShortString;
use crate::table_codec::TableError;
use crate::value::{Table, Value};
use crate::wire::{Reader, put_short_string};

/// Builds a property block.
///
/// Fields given as text or bytes are short strings and are truncated to 255 bytes.
#[derive(Clone, Debug, Default)]
pub struct PropertiesBuilder<'a> {
    /// The encoded form of each field, in the order of [`Field::ALL`].
    fields: [Option<Cow<'a, [u8]>>; Field::ALL.len()],
}

/// Creates a builder with all fields of an existing block.
impl<'a> From<Properties<'a>> for PropertiesBuilder<'a> {
    fn from(properties: Properties<'a>) -> Self {
        let mut builder = Self::default();
        for (field, bytes) in properties.encoded_fields() {
            builder.set(field, Some(Cow::Borrowed(bytes)));
        }
        builder
    }
}

impl<'a> PropertiesBuilder<'a> {
    /// Creates a builder with no fields.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the MIME type of the body.
    #[must_use]
    pub fn content_type(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::ContentType, text.as_ref())
    }

    /// Sets the MIME encoding of the body.
    #[must_use]
    pub fn content_encoding(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::ContentEncoding, text.as_ref())
    }

    /// Replaces the whole headers table.
    #[must_use]
    pub fn headers(mut self, headers: &Table) -> Self {
        let mut bytes = Vec::new();
        headers.encode_prefixed(&mut bytes);
        self.set(Field::Headers, Some(Cow::Owned(bytes)));
        self
    }

    /// Sets one header, replacing the first entry with that key. The other entries keep their
    /// order.
    ///
    /// # Errors
    /// The existing headers are not a valid table. This never happens for a block that passed
    /// [`Properties::parse`].
    pub fn header(
        self,
        key: impl Into<ShortString>,
        value: impl Into<Value>,
    ) -> Result<Self, TableError> {
        self.edit_headers(|headers| drop(headers.insert(key, value)))
    }

    /// Calls `edit` with the headers, or with an empty table if there are none. Afterwards the
    /// block has a headers table, even if it is empty. [`PropertiesBuilder::without_headers`]
    /// removes it.
    ///
    /// # Errors
    /// The existing headers are not a valid table. This never happens for a block that passed
    /// [`Properties::parse`].
    pub fn edit_headers(self, edit: impl FnOnce(&mut Table)) -> Result<Self, TableError> {
        let mut headers = match self.fields.get(Field::Headers as usize) {
            Some(Some(bytes)) => {
                let block = Reader::new(bytes).long_string();
                Table::decode_trusted(block.ok_or(TableError::Truncated)?)?
            }
            _ => Table::new(),
        };
        edit(&mut headers);
        Ok(self.headers(&headers))
    }

    /// Sets the delivery mode; 2 means persistent.
    #[must_use]
    pub fn delivery_mode(self, mode: u8) -> Self {
        self.fixed(Field::DeliveryMode, &[mode])
    }

    /// Sets the priority.
    #[must_use]
    pub fn priority(self, priority: u8) -> Self {
        self.fixed(Field::Priority, &[priority])
    }

    /// Sets the application's id of the request that this message replies to.
    #[must_use]
    pub fn correlation_id(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::CorrelationId, text.as_ref())
    }

    /// Sets the address for replies.
    #[must_use]
    pub fn reply_to(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::ReplyTo, text.as_ref())
    }

    /// Sets the expiration: milliseconds as decimal text.
    #[must_use]
    pub fn expiration(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::Expiration, text.as_ref())
    }

    /// Sets the application's id of the message.
    #[must_use]
    pub fn message_id(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::MessageId, text.as_ref())
    }

    /// Sets the timestamp, in seconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(self, seconds: u64) -> Self {
        self.fixed(Field::Timestamp, &seconds.to_be_bytes())
    }

    /// Sets the application's message type.
    #[must_use]
    pub fn type_(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::Type, text.as_ref())
    }

    /// Sets the user name that the publisher claims.
    #[must_use]
    pub fn user_id(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::UserId, text.as_ref())
    }

    /// Sets the id of the publishing application.
    #[must_use]
    pub fn app_id(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::AppId, text.as_ref())
    }

    /// Sets the cluster id.
    #[must_use]
    pub fn cluster_id(self, text: impl AsRef<[u8]>) -> Self {
        self.short(Field::ClusterId, text.as_ref())
    }

    /// Removes the expiration.
    #[must_use]
    pub fn without_expiration(mut self) -> Self {
        self.set(Field::Expiration, None);
        self
    }

    /// Removes the user id.
    #[must_use]
    pub fn without_user_id(mut self) -> Self {
        self.set(Field::UserId, None);
        self
    }

    /// Removes the headers table.
    #[must_use]
    pub fn without_headers(mut self) -> Self {
        self.set(Field::Headers, None);
        self
    }

    /// Appends the encoded block: flags and fields.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let present = || {
            Field::ALL
                .iter()
                .zip(&self.fields)
                .filter(|(_, bytes)| bytes.is_some())
        };
        let flags = present().fold(0, |flags, (field, _)| flags | field.flag());
        out.extend_from_slice(&flags.to_be_bytes());
        for bytes in self.fields.iter().flatten() {
            out.extend_from_slice(bytes);
        }
    }

    /// Returns the encoded block: flags and fields.
    #[must_use]
    pub fn build(&self) -> Vec<u8> {
        let fields_bytes: usize = self.fields.iter().flatten().map(|bytes| bytes.len()).sum();
        let mut raw = Vec::with_capacity(fields_bytes.saturating_add(2));
        self.encode(&mut raw);
        raw
    }

    fn short(mut self, field: Field, bytes: &[u8]) -> Self {
        let mut encoded = Vec::with_capacity(bytes.len().saturating_add(1));
        put_short_string(&mut encoded, bytes);
        self.set(field, Some(Cow::Owned(encoded)));
        self
    }

    fn fixed(mut self, field: Field, bytes: &[u8]) -> Self {
        self.set(field, Some(Cow::Owned(bytes.to_vec())));
        self
    }

    fn set(&mut self, field: Field, bytes: Option<Cow<'a, [u8]>>) {
        if let Some(slot) = self.fields.get_mut(field as usize) {
            *slot = bytes;
        }
    }
}
