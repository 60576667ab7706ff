//! Progress output during a run: one updating line on a terminal, and one line per update
//! otherwise. It goes to standard error, so that standard output has only the results.

use std::io::{IsTerminal, Write};

use crate::phases::SecondSample;
use crate::stats::Counts;

const MEBIBYTE: f64 = 1_048_576.0;

#[derive(Debug)]
pub(crate) struct Progress {
    label: String,
    style: ProgressStyle,
    line_open: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProgressStyle {
    ChangingLine,
    PlainLines,
}

impl Progress {
    pub(crate) fn to_stderr() -> Self {
        let form = if std::io::stderr().is_terminal() {
            ProgressStyle::ChangingLine
        } else {
            ProgressStyle::PlainLines
        };
        Self {
            label: String::new(),
            style: form,
            line_open: false,
        }
    }

    /// Sets the prefix of the following lines.
    pub(crate) fn label(&mut self, label: impl Into<String>) {
        self.label = label.into();
    }

    pub(crate) fn print_sample(&mut self, second: &SecondSample, counts: &Counts) {
        let line = line(&self.label, second, counts);
        let mut stderr = std::io::stderr().lock();
        // A failure to write progress must not end the run.
        let _unread = match self.style {
            ProgressStyle::ChangingLine => {
                self.line_open = true;
                write!(stderr, "\r\x1b[K{line}").and_then(|()| stderr.flush())
            }
            ProgressStyle::PlainLines => writeln!(stderr, "{line}"),
        };
    }

    /// Prints a message on a line of its own.
    pub(crate) fn print_message(&mut self, text: &str) {
        self.end();
        let _unread = writeln!(std::io::stderr().lock(), "{text}");
    }

    /// Terminates the updating line, if there is one.
    pub(crate) fn end(&mut self) {
        if std::mem::take(&mut self.line_open) {
            let _unread = writeln!(std::io::stderr().lock());
        }
    }
}

fn line(label: &str, second: &SecondSample, counts: &Counts) -> String {
    let mut line = format!("{label}{:6.1} s", second.at_seconds);
    if counts.churned > 0 {
        line += &format!("  {:.0} rounds/s", second.churn_rate);
        return line + &broker_part(second);
    }
    line += &format!("  published {:.0}/s", second.publish_rate);
    if counts.confirmed + counts.nacked > 0 {
        let open = counts
            .published
            .saturating_sub(counts.confirmed + counts.nacked);
        line += &format!(
            "  confirmed {:.0}/s ({open} unconfirmed)",
            second.confirm_rate
        );
    }
    line += &format!("  consumed {:.0}/s", second.consume_rate);
    for (name, count) in [
        ("nacked", counts.nacked),
        ("returned", counts.returned),
        ("requeued", counts.requeued),
        ("blocked", counts.holds),
    ] {
        if count > 0 {
            line += &format!("  {name} {count}");
        }
    }
    line + &broker_part(second)
}

fn broker_part(second: &SecondSample) -> String {
    match (second.broker_cpu_percent, second.broker_rss_bytes) {
        (Some(cpu), Some(rss)) => {
            format!("  broker {cpu:.0} % CPU, {:.0} MiB", rss as f64 / MEBIBYTE)
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second() -> SecondSample {
        SecondSample {
            at_seconds: 3.0,
            publish_rate: 100.0,
            confirm_rate: 90.0,
            consume_rate: 80.0,
            churn_rate: 0.0,
            broker_cpu_percent: None,
            broker_rss_bytes: None,
            published: 0,
            live_messages: 0,
            disk_bytes: None,
        }
    }

    #[test]
    fn progress_line_omits_idle_counters() {
        let counts = Counts {
            published: 10,
            ..Counts::default()
        };
        let line = line("a: ", &second(), &counts);
        assert_eq!(line, "a:    3.0 s  published 100/s  consumed 80/s");
    }

    #[test]
    fn progress_line_shows_confirms_holds_and_the_broker_if_present() {
        let counts = Counts {
            published: 10,
            confirmed: 7,
            holds: 2,
            ..Counts::default()
        };
        let second = SecondSample {
            broker_cpu_percent: Some(50.0),
            broker_rss_bytes: Some(10 << 20),
            ..second()
        };
        let line = line("", &second, &counts);
        assert!(line.contains("confirmed 90/s (3 unconfirmed)"), "{line}");
        assert!(line.contains("blocked 2"), "{line}");
        assert!(line.ends_with("broker 50 % CPU, 10 MiB"), "{line}");
    }

    #[test]
    fn a_churn_counts_rounds() {
        let counts = Counts {
            churned: 5,
            ..Counts::default()
        };
        let second = SecondSample {
            churn_rate: 5.0,
            ..second()
        };
        assert_eq!(line("", &second, &counts), "   3.0 s  5 rounds/s");
    }
}
