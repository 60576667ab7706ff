//! The error type of commands, which prints what went wrong, why, and what to do next.
//!
//! Exit codes follow `sysexits`, because RabbitMQ's tools do and scripts rely on them.

use std::fmt;

use management_api::ClientError;

use crate::escape;

/// The command line is invalid.
pub(crate) const EX_USAGE: u8 = 64;
/// An object does not exist, or the input is invalid.
pub(crate) const EX_DATAERR: u8 = 65;
/// No such user.
pub(crate) const EX_NOUSER: u8 = 67;
/// The broker is unreachable, or a check failed.
pub(crate) const EX_UNAVAILABLE: u8 = 69;
/// Any other error.
pub(crate) const EX_SOFTWARE: u8 = 70;
/// The output cannot be written.
pub(crate) const EX_IOERR: u8 = 74;
/// A timeout expired.
pub(crate) const EX_TEMPFAIL: u8 = 75;

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

/// A failed command, with its message and exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    what: String,
    /// The causes, one per line.
    why: Vec<String>,
    next_step: Option<String>,
    pub(crate) code: u8,
    /// Whether the broker rejected the request as invalid (HTTP 400 or 412).
    pub(crate) is_refusal: bool,
}

impl Failure {
    pub(crate) fn new(code: u8, what: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            why: Vec::new(),
            next_step: None,
            code,
            is_refusal: false,
        }
    }

    pub(crate) fn usage(what: impl Into<String>) -> Self {
        Self::new(EX_USAGE, what).next_step("sluicectl help")
    }

    /// Reports that output did not reach `target`, which is a path or "standard output".
    pub(crate) fn cannot_write(target: impl fmt::Display, error: &std::io::Error) -> Self {
        Self::new(EX_IOERR, format!("cannot write to {target}"))
            .why(error.to_string())
            .next_step("check that the destination is writable and has free space")
    }

    pub(crate) fn why(mut self, why: impl Into<String>) -> Self {
        self.why = vec![why.into()];
        self
    }

    /// Gives several causes, each on its own line.
    pub(crate) fn why_each(mut self, causes: Vec<String>) -> Self {
        self.why = causes;
        self
    }

    /// Sets the command or action that the user should try next.
    pub(crate) fn next_step(mut self, next: impl Into<String>) -> Self {
        self.next_step = Some(next.into());
        self
    }

    /// Makes "failed to `action`" the headline, and turns the previous headline into the cause.
    pub(crate) fn while_doing(mut self, action: &str) -> Self {
        let what = std::mem::replace(&mut self.what, format!("failed to {action}"));
        self.why = vec![if self.why.is_empty() {
            what
        } else {
            format!("{what} ({})", self.why.join("; "))
        }];
        self
    }

    /// Converts the error of a request for a list, and names the virtual host if it is missing.
    pub(crate) fn of_list(error: ClientError, vhost: Option<&str>) -> Self {
        let is_missing = is_not_found(&error);
        let failure = Self::from(error);
        match vhost {
            Some(vhost) if is_missing => failure
                .while_doing(&format!("read vhost '{vhost}'"))
                .next_step("sluicectl list vhosts"),
            _ => failure,
        }
    }

    /// Returns the headline and the causes as one line.
    pub(crate) fn summary(&self) -> String {
        [std::slice::from_ref(&self.what), &self.why[..]]
            .concat()
            .join(": ")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "error: {}", escape::line(&self.what))?;
        for (index, why) in self.why.iter().enumerate() {
            let label = if index == 0 { "why:" } else { "" };
            writeln!(f, "  {label:<4}  {}", escape::line(why))?;
        }
        if let Some(next) = &self.next_step {
            writeln!(f, "  next: {}", escape::line(next))?;
        }
        Ok(())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let text = error.to_string();
        match error {
            ClientError::Options(_) => {
                Self::new(EX_USAGE, text).next_step("sluicectl context list")
            }
            ClientError::Unreachable { url, why } => Self::new(
                EX_UNAVAILABLE,
                format!("cannot connect to the broker at {url}"),
            )
            .why(why)
            .next_step(
                "start the broker (sluicemq), or specify its address with --url \
                 http://HOST:15672",
            ),
            ClientError::TimedOut { .. } => {
                Self::new(EX_TEMPFAIL, text).next_step("try again with a longer --timeout SECONDS")
            }
            ClientError::Refused { status, reason, .. } => refused(status, reason),
            ClientError::NeedsConsent(needed) => refused(412, needed.reason),
            ClientError::Unreadable { .. } => Self::new(EX_SOFTWARE, text)
                .next_step("check that --url points to the management port (15672 by default)"),
        }
    }
}

fn refused(status: u16, reason: String) -> Failure {
    // RabbitMQ's validation errors contain line breaks, which would be printed escaped.
    let reason = reason
        .trim_end()
        .replace("Validation failed\n\n", "Validation failed: ");
    // They also quote the URIs of shovels and upstreams.
    let reason = settings::secrets::with_uri_addresses(&reason);
    match status {
        401 if reason.contains("Not_Authorized") || reason.contains("401") => {
            Failure::new(EX_DATAERR, "login failed: wrong user name or password")
                .why(
                    "the broker rejected the credentials (by default, guest can log in only \
                     from localhost; an access token may have expired)",
                )
                .next_step(
                    "use --user NAME --password PASSWORD, or save them with sluicectl context add",
                )
        }
        401 => Failure::new(EX_DATAERR, "access refused")
            .why(reason)
            .next_step("sluicectl whoami; sluicectl list permissions"),
        404 if reason == "Not Found" => Failure::new(EX_DATAERR, "object not found"),
        404 => Failure::new(EX_DATAERR, "object not found").why(reason),
        400 | 412 => Failure {
            is_refusal: true,
            ..Failure::new(EX_DATAERR, "the broker rejected the request").why(reason)
        },
        503 => Failure::new(
            EX_UNAVAILABLE,
            "the broker cannot serve the request at present",
        )
        .why(reason),
        status => Failure::new(
            EX_SOFTWARE,
            format!("the broker returned HTTP status {status}"),
        )
        .why(reason),
    }
}

/// Returns whether the error is an HTTP 404.
pub(crate) fn is_not_found(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status: 404, .. })
}

/// Turns an HTTP 404 into `None`.
pub(crate) fn optional<T>(response: Result<T, ClientError>) -> Result<Option<T>> {
    match response {
        Err(error) if is_not_found(&error) => Ok(None),
        other => Ok(Some(other?)),
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(EX_SOFTWARE, error.to_string())
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        let why = settings::parse_error_text(error);
        Self::new(EX_DATAERR, format!("invalid JSON: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_prints_headline_cause_and_next_step() {
        let failure = Failure::from(ClientError::Unreachable {
            url: "http://127.0.0.1:1".into(),
            why: "connection refused".into(),
        });
        assert_eq!(failure.code, EX_UNAVAILABLE);
        insta::assert_snapshot!(failure.to_string(), @r"
        error: cannot connect to the broker at http://127.0.0.1:1
          why:  connection refused
          next: start the broker (sluicemq), or specify its address with --url http://HOST:15672
        ");
    }

    #[test]
    fn while_doing_turns_the_headline_into_the_cause() {
        let failure = Failure::new(EX_DATAERR, "no such queue").while_doing("purge queue 'a'");
        insta::assert_snapshot!(failure.to_string(), @r"
        error: failed to purge queue 'a'
          why:  no such queue
        ");
    }

    #[test]
    fn status_503_gives_the_reason_of_the_broker() {
        insta::assert_snapshot!(refused(503, "node 2 is down".into()).to_string(), @r"
        error: the broker cannot serve the request at present
          why:  node 2 is down
        ");
    }

    #[test]
    fn failure_escapes_control_characters() {
        let failure = Failure::new(EX_DATAERR, "a\nb")
            .why("c\x1b")
            .next_step("d\re");
        assert_eq!(
            failure.to_string(),
            "error: a\\nb\n  why:  c\\u001b\n  next: d\\re\n"
        );
    }
}
