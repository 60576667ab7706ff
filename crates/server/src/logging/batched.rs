//! Writes several lines at once while the log is flooded, as it is by clients that connect for each
//! message. A write for each line would then take a large part of the broker's time.
//!
//! At a usual rate, each line is written at once. So is a warning or an error, after the lines before
//! it.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// A flood is more than this many lines in [`FLOOD_PERIOD`].
const FLOOD_LINES: u32 = 100;
const FLOOD_PERIOD: Duration = Duration::from_millis(100);
/// The longest time for which a line waits.
const DELAY_MAX: Duration = Duration::from_millis(10);
/// Up to this size, a write to a pipe is not interleaved with those of other processes.
const BATCH_BYTES_MAX: usize = 4_096;

/// A destination of log lines. Clones share it.
#[derive(Clone)]
pub(super) struct Batched(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    has_lines: Condvar,
}

struct State {
    out: Box<dyn Write + Send>,
    waiting: Vec<u8>,
    period_start: Instant,
    lines_in_period: u32,
    was_flood: bool,
}

impl State {
    /// Counts a line, and returns whether it is part of a flood.
    fn count_line(&mut self, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.period_start);
        if elapsed >= FLOOD_PERIOD {
            self.was_flood = self.lines_in_period > FLOOD_LINES && elapsed < 2 * FLOOD_PERIOD;
            (self.period_start, self.lines_in_period) = (now, 0);
        }
        self.lines_in_period += 1;
        self.was_flood || self.lines_in_period > FLOOD_LINES
    }

    fn write_waiting(&mut self) -> io::Result<()> {
        let written = self.out.write_all(&self.waiting);
        self.waiting.clear();
        written
    }
}

impl Batched {
    /// Wraps `out`. Run [`Batched::write_delayed_lines`] too.
    pub(super) fn new(out: impl Write + Send + 'static) -> Self {
        let state = State {
            out: Box::new(out),
            waiting: Vec::new(),
            period_start: Instant::now(),
            lines_in_period: 0,
            was_flood: false,
        };
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            has_lines: Condvar::new(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the lines that have waited for [`DELAY_MAX`], forever. It needs a thread of its own.
    pub(super) fn write_delayed_lines(&self) {
        loop {
            let has_lines = &self.0.has_lines;
            drop(has_lines.wait_while(self.lock(), |state| state.waiting.is_empty()));
            std::thread::sleep(DELAY_MAX);
            self.flush();
        }
    }

    /// Writes the lines that wait. There is nowhere to report a failure.
    pub(super) fn flush(&self) {
        let _ = self.lock().write_waiting();
    }

    fn write_line(&self, line: &[u8], is_urgent: bool, now: Instant) -> io::Result<()> {
        let mut state = self.lock();
        let (may_wait, was_empty) = (
            state.count_line(now) && !is_urgent,
            state.waiting.is_empty(),
        );
        if state.waiting.len() + line.len() > BATCH_BYTES_MAX {
            state.write_waiting()?;
        }
        state.waiting.extend_from_slice(line);
        if !may_wait {
            return state.write_waiting();
        }
        if was_empty {
            self.0.has_lines.notify_one();
        }
        Ok(())
    }
}

/// The writer of one line.
pub(super) struct LineWriter<'a> {
    log: &'a Batched,
    is_urgent: bool,
}

impl<'a> MakeWriter<'a> for Batched {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> Self::Writer {
        LineWriter {
            log: self,
            is_urgent: true,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        LineWriter {
            log: self,
            is_urgent: *event.level() <= Level::WARN,
        }
    }
}

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.log.write_line(line, self.is_urgent, Instant::now())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.log.lock().write_waiting()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver, Sender};

    use super::*;

    struct Writes(Sender<Vec<u8>>);

    impl Write for Writes {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(io::Error::other)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns a log whose next line is part of a flood at the returned time.
    fn flooded() -> (Batched, Receiver<Vec<u8>>, Instant) {
        let (sender, writes) = mpsc::channel();
        let log = Batched::new(Writes(sender));
        let now = log.lock().period_start;
        for _ in 0..FLOOD_LINES {
            log.write_line(b"at once\n", false, now).unwrap();
            assert_eq!(writes.try_recv().unwrap(), b"at once\n");
        }
        (log, writes, now)
    }

    #[test]
    fn a_flood_is_written_in_order_and_in_whole_lines_until_it_ends() {
        let (log, writes, now) = flooded();
        let lines = Vec::from_iter((0..1_000).map(|number| format!("line {number}\n")));
        for line in &lines {
            log.write_line(line.as_bytes(), false, now).unwrap();
        }
        log.write_line(b"warning\n", true, now).unwrap();
        let batches = Vec::from_iter(writes.try_iter());
        assert_eq!(batches.len(), 3);
        assert!(
            batches
                .iter()
                .all(|own| own.len() <= BATCH_BYTES_MAX && own.ends_with(b"\n"))
        );
        assert_eq!(batches.concat(), (lines.concat() + "warning\n").as_bytes());

        log.write_line(b"later\n", false, now + 2 * FLOOD_PERIOD)
            .unwrap();
        assert_eq!(writes.try_recv().unwrap(), b"later\n");
    }

    #[test]
    fn the_last_line_of_a_flood_is_written_although_none_follows() {
        let (log, writes, now) = flooded();
        log.write_line(b"last\n", false, now).unwrap();
        assert!(writes.try_recv().is_err());
        std::thread::spawn(move || log.write_delayed_lines());
        assert_eq!(
            writes.recv_timeout(Duration::from_secs(60)).unwrap(),
            b"last\n"
        );
    }
}
