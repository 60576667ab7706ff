//! Sets up `tracing`: the output format, the level filter and the panic hook.
//!
//! The log goes to standard error, because containers and service managers collect it there. Only
//! the line that ends the start goes to standard output, where RabbitMQ has it.
//! Secrets never reach the log: the types that hold them do not print them.

mod batched;
mod bounded;
mod escape;

use std::io::{IsTerminal, stderr, stdout};
use std::panic::PanicHookInfo;
use std::sync::LazyLock;

use settings::LogFormat;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

use self::batched::Batched;
use self::bounded::Bounded;

static OUTPUT: LazyLock<Batched> = LazyLock::new(|| Batched::new(stderr()));

/// The target of the line that goes to standard output. Its level is that of `sluicemq::node`.
pub(crate) const STARTUP_TARGET: &str = "sluicemq::node::startup";

/// A handle that changes the log level at run time.
#[derive(Clone)]
pub(crate) struct LogLevel(Handle<EnvFilter, Registry>);

/// An invalid log level, or a failure to apply it.
#[derive(Debug, thiserror::Error)]
#[error("`log.level`: {0}")]
pub(crate) struct LevelError(String);

/// Initializes logging for the process. Call once.
pub(crate) fn start(log: &settings::Log) -> Result<LogLevel, LevelError> {
    let (filter, handle) = reload::Layer::new(filter(&log.level)?);
    let writer = stdout
        .with_filter(|event: &Metadata<'_>| event.target() == STARTUP_TARGET)
        .or_else(OUTPUT.clone());
    let lines: Box<dyn Layer<_> + Send + Sync> = match log.format {
        LogFormat::Json => json_lines(writer),
        LogFormat::Text => text_lines(false, writer),
        LogFormat::Auto => text_lines(stderr().is_terminal(), writer),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .try_init()
        .map_err(|error| LevelError(error.to_string()))?;
    std::panic::set_hook(Box::new(log_panic));
    let writer = std::thread::Builder::new().name("log".to_owned());
    if let Err(error) = writer.spawn(|| OUTPUT.write_delayed_lines()) {
        tracing::warn!(%error, "failed to start a thread, so the last lines of a burst may be logged late");
    }
    Ok(LogLevel(handle))
}

/// Writes the lines that are waiting. Call it before anything else is written to standard error, and
/// before the process exits.
pub(crate) fn flush() {
    OUTPUT.flush();
}

impl LogLevel {
    /// Replaces the level filter.
    pub(crate) fn set(&self, level: &str) -> Result<(), LevelError> {
        self.0
            .reload(filter(level)?)
            .map_err(|error| LevelError(error.to_string()))
    }
}

/// openraft logs every call to an unreachable member, at every level. The broker logs what matters
/// itself, so openraft is silenced unless `log.level` names it.
const OPENRAFT_OFF: &str = "openraft=off";

fn filter(level: &str) -> Result<EnvFilter, LevelError> {
    // Of two directives for the same target, the later one wins.
    EnvFilter::try_new(format!("{OPENRAFT_OFF},{level}"))
        .map_err(|error| LevelError(error.to_string()))
}

fn text_lines<S, W>(colours: bool, writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    fmt::layer()
        .fmt_fields(escape::EscapedFields)
        .with_writer(Bounded::text(writer))
        .with_ansi(colours)
        .boxed()
}

fn json_lines<S, W>(writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    fmt::layer()
        .json()
        .flatten_event(true)
        .with_writer(Bounded::json(writer))
        .boxed()
}

/// Logs a panic as one line. The task that panicked ends, and the runtime keeps running the others.
fn log_panic(panic: &PanicHookInfo) {
    let what = panic
        .payload_as_str()
        .unwrap_or("(the panic payload is not a string)");
    let at = panic
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    tracing::error!(
        thread,
        at,
        what,
        "task panicked; this is a bug, please report it"
    );
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Buffer(Arc<Mutex<Vec<u8>>>);

    impl Write for Buffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().expect("not poisoned").write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl Buffer {
        fn text(&self) -> String {
            String::from_utf8(self.0.lock().expect("not poisoned").clone()).expect("a text")
        }
    }

    #[test]
    fn the_level_of_a_running_log_changes() {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let (first, handle) = reload::Layer::new(filter("warn").expect("a level"));
        let lines = fmt::layer()
            .with_ansi(false)
            .with_writer(move || writer.clone());
        let log = tracing_subscriber::registry().with(first).with(lines);
        tracing::subscriber::with_default(log, || {
            tracing::info!("one");
            LogLevel(handle.clone()).set("info").expect("a level");
            tracing::info!("two");
            LogLevel(handle).set("info,storage=error").expect("a level");
            tracing::info!(target: "storage", "three");
        });
        let text = buffer.text();
        let written = ["one", "two", "three"].map(|word| text.contains(word));
        assert_eq!(written, [false, true, false], "{text}");
    }

    #[test]
    fn the_consensus_library_is_silent_unless_it_is_asked_for() {
        let written = |level: &str| {
            let buffer = Buffer::default();
            let writer = buffer.clone();
            let lines = fmt::layer()
                .with_ansi(false)
                .with_writer(move || writer.clone());
            let filter = filter(level).expect("a level");
            let log = tracing_subscriber::registry().with(filter).with(lines);
            tracing::subscriber::with_default(log, || {
                tracing::error!(target: "openraft::core", "timeout");
            });
            !buffer.text().is_empty()
        };
        assert_eq!(
            ["info", "debug", "info,openraft=warn"].map(written),
            [false, false, true]
        );
    }

    #[test]
    fn the_logger_accepts_every_valid_log_level() {
        for level in [
            "off",
            "error",
            "warn",
            "info",
            "debug",
            "trace",
            "info,storage=debug",
        ] {
            assert!(filter(level).is_ok(), "{level}");
        }
    }

    #[test]
    fn a_panic_is_one_line() {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let lines = fmt::layer()
            .with_ansi(false)
            .with_writer(move || writer.clone());
        let log = tracing_subscriber::registry().with(lines);
        let earlier = std::panic::take_hook();
        std::panic::set_hook(Box::new(log_panic));
        let outcome = tracing::subscriber::with_default(log, || {
            std::panic::catch_unwind(|| panic!("queue {} is upside down", 7))
        });
        std::panic::set_hook(earlier);
        assert!(outcome.is_err());
        let text = buffer.text();
        assert_eq!(text.lines().count(), 1, "{text}");
        assert!(
            text.contains("queue 7 is upside down") && text.contains("logging.rs"),
            "{text}"
        );
    }

    #[test]
    fn no_line_is_longer_than_the_limit() {
        for is_json in [false, true] {
            let buffer = Buffer::default();
            let writer = buffer.clone();
            let lines = if is_json {
                json_lines::<Registry, _>(move || writer.clone())
            } else {
                text_lines::<Registry, _>(false, move || writer.clone())
            };
            let name = "é\u{9b}".repeat(30_000);
            tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
                tracing::warn!(user = %name, vhost = %name, port = 4_711, "login refused");
            });
            let text = buffer.text();
            assert_eq!(text.lines().count(), 1);
            assert!(text.len() <= bounded::LINE_BYTES_MAX + 1, "{}", text.len());
            assert!(
                text.contains("login refused") && text.contains("4711"),
                "{text}"
            );
            assert!(!text.contains('\u{9b}'));
            assert_eq!(
                serde_json::from_str::<serde_json::Value>(&text).is_ok(),
                is_json
            );
        }
    }

    #[test]
    fn names_cannot_add_lines_or_control_the_terminal() {
        for colours in [false, true] {
            let buffer = Buffer::default();
            let writer = buffer.clone();
            let lines = text_lines::<Registry, _>(colours, move || writer.clone());
            let name = "x\nFORGED\r\x1b[2J\x7f\u{9b}\u{202e}";
            let error = std::io::Error::other(name);
            let error: &(dyn std::error::Error + 'static) = &error;
            tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
                let _span = tracing::info_span!("connection", vhost = %name).entered();
                tracing::info!(quoted = name, plain = %name, error, "queue {name} not found");
            });
            let text = buffer.text();
            assert_eq!(text.lines().count(), 1, "{text}");
            let escaped = r"x\nFORGED\r\u{1b}[2J\u{7f}\u{9b}\u{202e}";
            assert_eq!(text.matches(escaped).count(), 5, "{text}");
            assert_eq!(text.contains('\x1b'), colours, "{text}");
        }
    }
}
