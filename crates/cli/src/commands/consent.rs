//! The option `--accept-loss`, and what a command prints when the broker asks for it.

use clap::Args;
use management_api::{ChangePreview, ClientError, Consequence, encoded};

use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, Failure};

/// The consent of every command that may lose messages.
#[derive(Args, Debug, Default)]
pub(crate) struct AcceptLoss {
    /// Make the change even if it loses messages. With the value that a refusal has printed, accept
    /// only the losses that it has shown.
    #[arg(long, value_name = "CONSENT", require_equals = true)]
    accept_loss: Option<Option<String>>,
}

impl AcceptLoss {
    /// Adds the consent to the query of a path. RabbitMQ's tools send none unless they are told to, so
    /// that RabbitMQ's routes do what they ask.
    pub(crate) fn add_to(&self, context: &CommandContext, path: &str) -> String {
        let option = match &self.accept_loss {
            Some(Some(shown)) => format!("consent={}", encoded(shown)),
            Some(None) => "accept_loss=true".to_owned(),
            None if context.global_options().is_sluicectl => "accept_loss=false".to_owned(),
            None => return path.to_owned(),
        };
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}{option}")
    }
}

/// Returns the failure for an error that asks for consent. `action` starts with a verb.
pub(crate) fn refusal(error: &ClientError, action: &str) -> Option<Failure> {
    match error {
        ClientError::NeedsConsent(needed) => Some(refusal_of(&needed.preview, action)),
        _ => None,
    }
}

/// Lists the losses of a change that was not made, and says how to accept them.
pub(crate) fn refusal_of(preview: &ChangePreview, action: &str) -> Failure {
    let consent = preview.consent.as_deref().unwrap_or_default();
    let what = format!("cannot {action} without consent to these losses");
    let mut failure = Failure::new(EX_DATAERR, what)
        .why_each(preview_lines(preview))
        .next_step(format!(
            "to accept them, repeat the command with --accept-loss={consent}"
        ));
    failure.is_refusal = true;
    failure
}

/// Returns a line for each consequence.
pub(crate) fn preview_lines(preview: &ChangePreview) -> Vec<String> {
    let mut lines = Vec::from_iter(preview.consequences.iter().map(consequence_line));
    let unlisted = preview.consequence_count.saturating_sub(lines.len());
    if unlisted > 0 {
        lines.push(format!("and {unlisted} more"));
    }
    lines
}

pub(crate) fn consequence_line(consequence: &Consequence) -> String {
    let label = match (consequence.is_loss, consequence.is_accepted) {
        (false, _) if consequence.is_warning => "warning: ",
        (false, _) => "",
        (true, false) => "LOSS: ",
        (true, true) => "accepted loss: ",
    };
    format!("{label}{}", escape::line(&consequence.text))
}
