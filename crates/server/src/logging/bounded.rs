//! Limits the length of every log line, whatever a client has put into its fields.

use std::io::{self, Write};

use broker_core::shortening::shortened_in_middle;
use management_api::text::terminal_safe_json;
use serde_json::{Map, Value};
use tracing_subscriber::fmt::MakeWriter;

/// The maximum length of a line, without its line break.
pub(super) const LINE_BYTES_MAX: usize = 8_192;

/// The length below which the strings of a JSON line are not shortened. Thirty fields then fit, even
/// if each character is escaped.
const STRING_BYTES_MIN: usize = 32;

/// Wraps a writer, or what makes one. The formatter passes each line in a single write.
pub(super) struct Bounded<W> {
    inner: W,
    shorten: fn(&str) -> String,
}

impl<W> Bounded<W> {
    pub(super) fn text(inner: W) -> Self {
        Self {
            inner,
            shorten: text_line,
        }
    }

    pub(super) fn json(inner: W) -> Self {
        Self {
            inner,
            shorten: json_line,
        }
    }
}

impl<'a, W: MakeWriter<'a>> MakeWriter<'a> for Bounded<W> {
    type Writer = Bounded<W::Writer>;

    fn make_writer_for(&'a self, event: &tracing::Metadata<'_>) -> Self::Writer {
        Bounded {
            inner: self.inner.make_writer_for(event),
            shorten: self.shorten,
        }
    }

    fn make_writer(&'a self) -> Self::Writer {
        Bounded {
            inner: self.inner.make_writer(),
            shorten: self.shorten,
        }
    }
}

impl<W: Write> Write for Bounded<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = String::from_utf8_lossy(bytes);
        let mut line = (self.shorten)(written.trim_end_matches('\n'));
        line.push('\n');
        self.inner.write_all(line.as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

fn text_line(line: &str) -> String {
    shortened_in_middle(line, LINE_BYTES_MAX)
}

/// Shortens the longest strings until the line fits, so that it stays valid JSON.
fn json_line(line: &str) -> String {
    let mut shown = terminal_safe_json(line).into_owned();
    if shown.len() <= LINE_BYTES_MAX {
        return shown;
    }
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        return text_line(&shown);
    };
    // Only spans are nested, and their number has no limit.
    fields.retain(|_, value| !value.is_array() && !value.is_object());
    let mut bytes_max = LINE_BYTES_MAX / 2;
    while shown.len() > LINE_BYTES_MAX && bytes_max >= STRING_BYTES_MIN {
        for value in fields.values_mut() {
            if let Value::String(text) = value {
                *text = shortened_in_middle(text, bytes_max);
            }
        }
        let json = serde_json::to_string(&fields).unwrap_or_default();
        shown = terminal_safe_json(&json).into_owned();
        bytes_max /= 2;
    }
    text_line(&shown)
}
