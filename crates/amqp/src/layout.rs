//! The field types of each method, in wire order.
//!
//! They are used to validate arguments before `amq-protocol` parses them, because that crate
//! reports every problem as the same error and follows nested tables with unbounded recursion. A
//! payload that passed [`Layout::validate`] has valid lengths and valid UTF-8, and the position of
//! its table is known. This crate can then decode the table itself and never pass it to
//! `amq-protocol`.

use std::ops::Range;

use crate::wire::Reader;

/// The type of one field. Consecutive bit fields are packed together and count as one `Octet`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldType {
    Octet,
    Short,
    Long,
    LongLong,
    ShortString,
    LongString,
    Table,
}

/// Why arguments do not match their layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LayoutError {
    /// The arguments are too short or too long.
    Length,
    /// A short string is not UTF-8.
    NotUtf8,
}

/// The result of looking up a class id and a method id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    UnknownClass,
    UnknownMethod,
    Known(&'static [FieldType]),
}

impl Layout {
    /// Looks up the fields of a method. Covers methods of both the client and the server.
    // amqp 1.3 to 1.9, with RabbitMQ's extensions
    pub(crate) const fn of(class: u16, method: u16) -> Self {
        use FieldType::{LongString, Octet, ShortString, Table};
        const SHORT: FieldType = FieldType::Short;
        const LONG: FieldType = FieldType::Long;
        const TAG: FieldType = FieldType::LongLong;
        Self::Known(match (class, method) {
            // connection
            (10, 10) => &[Octet, Octet, Table, LongString, LongString],
            (10, 11) => &[Table, ShortString, LongString, ShortString],
            (10, 20 | 21) => &[LongString],
            (10, 30 | 31) => &[SHORT, LONG, SHORT],
            (10, 40) => &[ShortString, ShortString, Octet],
            (10, 41) | (10, 60) => &[ShortString],
            (10, 50) | (20, 40) => &[SHORT, ShortString, SHORT, SHORT],
            (10, 51 | 61 | 71) => &[],
            (10, 70) => &[LongString, ShortString],
            // channel
            (20, 10) => &[ShortString],
            (20, 11) => &[LongString],
            (20, 20 | 21) => &[Octet],
            (20, 41) => &[],
            // access
            (30, 10) => &[ShortString, Octet],
            (30, 11) => &[SHORT],
            // exchange
            (40, 10) => &[SHORT, ShortString, ShortString, Octet, Table],
            (40, 20) => &[SHORT, ShortString, Octet],
            (40, 30 | 40) => &[SHORT, ShortString, ShortString, ShortString, Octet, Table],
            (40, 11 | 21 | 31 | 51) => &[],
            // queue
            (50, 10) => &[SHORT, ShortString, Octet, Table],
            (50, 11) => &[ShortString, LONG, LONG],
            (50, 20) => &[SHORT, ShortString, ShortString, ShortString, Octet, Table],
            (50, 30 | 40) => &[SHORT, ShortString, Octet],
            (50, 31 | 41) => &[LONG],
            (50, 50) => &[SHORT, ShortString, ShortString, ShortString, Table],
            (50, 21 | 51) => &[],
            // basic
            (60, 10) => &[LONG, SHORT, Octet],
            (60, 20) => &[SHORT, ShortString, ShortString, Octet, Table],
            (60, 21 | 31 | 72) => &[ShortString],
            (60, 30) => &[ShortString, Octet],
            (60, 40) => &[SHORT, ShortString, ShortString, Octet],
            (60, 50) => &[SHORT, ShortString, ShortString, ShortString],
            (60, 60) => &[ShortString, TAG, Octet, ShortString, ShortString],
            (60, 70) => &[SHORT, ShortString, Octet],
            (60, 71) => &[TAG, Octet, ShortString, ShortString, LONG],
            (60, 80 | 90 | 120) => &[TAG, Octet],
            (60, 100 | 110) => &[Octet],
            (60, 11 | 111) => &[],
            // confirm
            (85, 10) => &[Octet],
            (85, 11) => &[],
            // tx
            (90, 10 | 11 | 20 | 21 | 30 | 31) => &[],
            (10 | 20 | 30 | 40 | 50 | 60 | 85 | 90, _) => return Self::UnknownMethod,
            _ => return Self::UnknownClass,
        })
    }

    /// Validates arguments against a method's fields. Returns the range of the table in the
    /// arguments, including its four length octets, if the method has one.
    pub(crate) fn validate(
        slots: &[FieldType],
        arguments: &[u8],
    ) -> Result<Option<Range<usize>>, LayoutError> {
        let mut reader = Reader::new(arguments);
        let mut table = None;
        let mut all_text = true;
        for slot in slots {
            let start = arguments.len().saturating_sub(reader.rest().len());
            let bytes = slot.read(&mut reader).ok_or(LayoutError::Length)?;
            match slot {
                FieldType::ShortString => all_text &= std::str::from_utf8(bytes).is_ok(),
                FieldType::Table => table = Some(start..start.saturating_add(4 + bytes.len())),
                _ => {}
            }
        }
        if !reader.is_empty() {
            return Err(LayoutError::Length);
        }
        if all_text {
            Ok(table)
        } else {
            Err(LayoutError::NotUtf8)
        }
    }
}

impl FieldType {
    pub(crate) fn read<'a>(self, reader: &mut Reader<'a>) -> Option<&'a [u8]> {
        match self {
            Self::Octet => reader.take(1),
            Self::Short => reader.take(2),
            Self::Long => reader.take(4),
            Self::LongLong => reader.take(8),
            Self::ShortString => reader.short_string(),
            Self::LongString | Self::Table => reader.long_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use amq_protocol::protocol::parse_class;

    use super::*;

    /// Returns arguments with a non-empty value in every field.
    fn filled(slots: &[FieldType]) -> Vec<u8> {
        let fill = |slot: &FieldType| match slot {
            FieldType::Octet => vec![1],
            FieldType::Short => vec![0, 2],
            FieldType::Long => vec![0, 0, 0, 3],
            FieldType::LongLong => vec![0, 0, 0, 0, 0, 0, 0, 4],
            FieldType::ShortString => vec![2, b'a', b'b'],
            FieldType::LongString => vec![0, 0, 0, 5, b'a', b'b', b'c', b'd', b'e'],
            FieldType::Table => vec![0, 0, 0, 3, 1, b'k', b'V'],
        };
        slots.iter().flat_map(fill).collect()
    }

    #[test]
    fn the_table_of_methods_is_that_of_amq_protocol() {
        let mut n_known = 0;
        for (class, method) in (0..=100).flat_map(|c| (0..=200).map(move |m| (c, m))) {
            let slots = match Layout::of(class, method) {
                Layout::Known(slots) => slots,
                Layout::UnknownClass | Layout::UnknownMethod => &[],
            };
            let arguments = filled(slots);
            let [c1, c0] = class.to_be_bytes();
            let [m1, m0] = method.to_be_bytes();
            let payload = [&[c1, c0, m1, m0][..], &arguments].concat();
            let parsed = parse_class(payload.as_slice());
            let known = matches!(Layout::of(class, method), Layout::Known(_));
            assert_eq!(
                parsed.is_ok_and(|(rest, _)| rest.is_empty()),
                known,
                "{class}/{method}"
            );
            n_known += usize::from(known);
        }
        assert_eq!(n_known, 66);
    }

    #[test]
    fn layout_locates_the_field_table() {
        let Layout::Known(slots) = Layout::of(10, 11) else {
            panic!("start-ok is known")
        };
        assert_eq!(Layout::validate(slots, &filled(slots)), Ok(Some(0..7)));
        let Layout::Known(slots) = Layout::of(60, 20) else {
            panic!("consume is known")
        };
        assert_eq!(Layout::validate(slots, &filled(slots)), Ok(Some(9..16)));
    }
}
