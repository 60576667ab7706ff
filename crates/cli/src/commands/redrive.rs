//! `sluicectl move` and `redrive`: move messages between queues, and send dead letters back to
//! where they came from.
//!
//! The broker moves one batch per request. It removes a batch from the source queue only after the
//! destination has confirmed it.

use clap::{Args, ValueEnum};
use management_api::{
    ClientError, MessageSelector, MoveBatch, MoveReport, MoveTarget, MovedAddress, api_path,
};
use serde_json::json;

use super::consent::{self, AcceptLoss};
use crate::arguments::key_value;
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::output::{Table, count_of};
use crate::progress;

/// The options that select which messages are moved or discarded, and how.
#[derive(Args, Debug)]
pub(super) struct MessageSelection {
    /// Select only messages dead-lettered for this reason: rejected, expired, maxlen,
    /// delivery_limit, hold_timeout, node_stopped, queue_unreachable, queue_deleted or rolled_back.
    #[arg(long)]
    reason: Option<String>,
    /// Select only messages that were dead-lettered from this queue.
    #[arg(long, value_name = "QUEUE")]
    died_in: Option<String>,
    /// Select only messages whose application gave a reason that contains this text.
    #[arg(long, value_name = "TEXT")]
    application_reason: Option<String>,
    /// Select only messages with this header (repeatable).
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// Select only messages dead-lettered or published at least this many seconds ago.
    #[arg(long, value_name = "SECONDS", value_parser = crate::arguments::whole_seconds::<u64>)]
    older_than: Option<u64>,
    /// Select only messages dead-lettered or published at most this many seconds ago.
    #[arg(long, value_name = "SECONDS", value_parser = crate::arguments::whole_seconds::<u64>)]
    newer_than: Option<u64>,
    /// Select only messages with this message_id property.
    #[arg(long, value_name = "ID")]
    message_id: Option<String>,
    /// Select only messages with this correlation_id property.
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// Select only messages with this priority property.
    #[arg(long, value_name = "NUMBER")]
    priority: Option<u8>,
    /// Select only messages with this type property.
    #[arg(long = "type", value_name = "TYPE")]
    message_type: Option<String>,
    /// Select only messages with this routing key; for a dead letter, the key from before it was
    /// dead-lettered.
    #[arg(long, value_name = "KEY")]
    routing_key: Option<String>,
    /// Select only messages with this key, in a queue with deduplication.
    #[arg(long, value_name = "KEY")]
    deduplication_key: Option<String>,
    /// Maximum number of messages.
    #[arg(long, value_name = "COUNT")]
    pub(super) limit: Option<u64>,
    /// Maximum number of messages per second.
    #[arg(long, value_name = "PER SECOND")]
    pub(super) rate: Option<f64>,
    /// Show what would happen without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl MessageSelection {
    pub(super) fn filter(&self) -> Result<MessageSelector> {
        let headers = self.headers.iter().map(|pair| key_value(pair));
        Ok(MessageSelector {
            reason: self.reason.clone(),
            message_id: self.message_id.clone(),
            correlation_id: self.correlation_id.clone(),
            priority: self.priority,
            message_type: self.message_type.clone(),
            routing_key: self.routing_key.clone(),
            deduplication_key: self.deduplication_key.clone(),
            died_in: self.died_in.clone(),
            application_reason: self.application_reason.clone(),
            exact_application_reason: None,
            state: None,
            headers: headers.collect::<Result<_>>()?,
            older_than_ms: self.older_than.map(|seconds| seconds.saturating_mul(1000)),
            newer_than_ms: self.newer_than.map(|seconds| seconds.saturating_mul(1000)),
        })
    }
}

/// The exchange and routing key with which a message arrives in the destination queue.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Address {
    /// Those that it has.
    Own,
    /// The default exchange and the name of the destination queue.
    Queue,
}

/// Move messages to another queue or exchange.
#[derive(Args, Debug)]
pub(crate) struct Move {
    /// Source queue.
    from: String,
    /// Destination queue.
    #[arg(required_unless_present = "exchange", conflicts_with = "exchange")]
    to: Option<String>,
    /// Destination exchange, instead of a queue.
    #[arg(short = 'x', long)]
    exchange: Option<String>,
    /// Routing key at the destination; defaults to each message's own routing key.
    #[arg(short, long)]
    key: Option<String>,
    /// Exchange and routing key in the destination queue; defaults to own, unless only the queue's
    /// name would route the message's dead letter.
    #[arg(long, conflicts_with = "exchange")]
    address: Option<Address>,
    #[command(flatten)]
    selection: MessageSelection,
    #[command(flatten)]
    accept_loss: AcceptLoss,
}

/// Send dead-lettered messages back to where they came from, higher priorities first.
#[derive(Args, Debug)]
pub(crate) struct Redrive {
    /// Dead-letter queue to take the messages from.
    queue: String,
    /// Send all messages to this queue instead of where each came from.
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,
    /// Exchange and routing key in that queue, as for move.
    #[arg(long, requires = "to")]
    address: Option<Address>,
    #[command(flatten)]
    selection: MessageSelection,
    #[command(flatten)]
    accept_loss: AcceptLoss,
}

impl Move {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let target = MoveTarget {
            queue: self.to.clone(),
            exchange: self.exchange.clone(),
            routing_key: self.key.clone(),
        };
        move_messages(
            context,
            &self.from,
            "move",
            (Some(target), self.address),
            &self.selection,
            &self.accept_loss,
        )
    }
}

impl Redrive {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let target = self.to.clone().map(|queue| MoveTarget {
            queue: Some(queue),
            ..MoveTarget::default()
        });
        move_messages(
            context,
            &self.queue,
            "redrive",
            (target, self.address),
            &self.selection,
            &self.accept_loss,
        )
    }
}

fn move_messages(
    context: &CommandContext,
    queue: &str,
    verb: &str,
    (to, address): (Option<MoveTarget>, Option<Address>),
    selection: &MessageSelection,
    accept_loss: &AcceptLoss,
) -> Result<()> {
    let client = context.client()?;
    let failed = |error: ClientError| {
        Failure::from(error).while_doing(&format!(
            "{verb} messages from queue '{queue}' in vhost '{}'",
            context.vhost()
        ))
    };
    let counts = client
        .get(&api_path(["queues", context.vhost(), queue]))
        .map_err(failed)?;
    let total = counts["messages"].as_u64().unwrap_or_default();
    let path = accept_loss.add_to(context, &api_path(["queues", context.vhost(), queue, verb]));
    let bar = progress::bar(total, "examined", context.quiet());
    let address = address.map(|address| match address {
        Address::Own => MovedAddress::Own,
        Address::Queue => MovedAddress::Queue,
    });
    let mut request = MoveBatch {
        to,
        filter: selection.filter()?,
        limit: selection.limit,
        rate: selection.rate,
        dry_run: selection.dry_run,
        address,
        ..MoveBatch::default()
    };
    let send = |request: &MoveBatch| -> Result<MoveReport, ClientError> {
        let response = client.post(&path, &json!(request))?;
        serde_json::from_value::<MoveReport>(response).map_err(|error| ClientError::Unreadable {
            url: client.url().to_owned(),
            why: error.to_string(),
        })
    };
    let mut sum = MoveReport::default();
    let ended = run_batches(&mut request, &mut sum, |request| {
        send(request).inspect(|part| bar.inc(part.examined))
    });
    bar.finish_and_clear();
    let needed = match ended {
        Ok(()) => return show(context, &sum),
        Err(ClientError::NeedsConsent(needed)) => needed,
        Err(error) => return Err(failed(error)),
    };
    // The broker has refused one batch, but the consent must be for all that remain.
    (request.dry_run, request.rate, request.tally) = (true, None, None);
    let mut rest = MoveReport::default();
    run_batches(&mut request, &mut rest, send).map_err(failed)?;
    if sum.moved > 0 {
        context.print_result(&json!(sum), || text(&sum))?;
    }
    let preview = match rest.preview.consent {
        Some(_) => &rest.preview,
        None => &needed.preview,
    };
    let remaining = count_of(rest.matched, "messages");
    let action = format!("{verb} {remaining} from queue '{queue}'");
    Err(consent::refusal_of(preview, &action))
}

/// Sends batches until all messages have been examined or the limit is reached, and adds them to `sum`.
/// After an error, `request` is the batch that has failed.
fn run_batches(
    request: &mut MoveBatch,
    sum: &mut MoveReport,
    send: impl Fn(&MoveBatch) -> Result<MoveReport, ClientError>,
) -> Result<(), ClientError> {
    while request.limit != Some(0) {
        let part = send(request)?;
        request.after = part.last_entry.or(request.after);
        request.limit = request
            .limit
            .map(|limit| limit.saturating_sub(part.matched));
        // A message that is dead-lettered again must not be moved again.
        request.until = request.until.or(part.newest_entry);
        request.cursor.clone_from(&part.cursor);
        request.tally.clone_from(&part.tally);
        let more = part.more;
        add(sum, part);
        if !more {
            break;
        }
    }
    Ok(())
}

fn add(sum: &mut MoveReport, part: MoveReport) {
    sum.examined += part.examined;
    sum.matched += part.matched;
    sum.moved += part.moved;
    sum.refused += part.refused;
    sum.last_entry = part.last_entry.or(sum.last_entry);
    sum.dry_run = part.dry_run;
    sum.samples.extend(part.samples);
    // It includes the earlier batches.
    sum.preview = part.preview;
    for reason in &part.reasons {
        sum.add_reason(reason);
    }
}

fn show(context: &CommandContext, report: &MoveReport) -> Result<()> {
    context.print_result(&json!(report), || text(report))?;
    if report.refused > 0 {
        return Err(Failure::new(
            EX_DATAERR,
            format!(
                "{} could not be moved",
                count_of(report.refused, "messages")
            ),
        )
        .why_each(report.reasons.clone())
        .next_step(
            "inspect the source with sluicectl peek QUEUE and the destination with sluicectl \
             route",
        ));
    }
    for reason in &report.reasons {
        context.print_status(reason);
    }
    Ok(())
}

fn text(report: &MoveReport) -> String {
    let mut text = String::new();
    if report.dry_run && !report.samples.is_empty() {
        let mut table = Table::new([
            "ENTRY",
            "REASON",
            "DEAD-LETTERED FROM",
            "TO EXCHANGE",
            "TO KEY",
        ]);
        for sample in &report.samples {
            table.push([
                sample.entry.to_string(),
                sample.reason.clone().unwrap_or_default(),
                sample.died_in.clone().unwrap_or_default(),
                sample.to_exchange.clone(),
                sample.to_routing_key.clone(),
            ]);
        }
        text.push_str(&table.to_string());
    }
    let MoveReport {
        examined,
        matched,
        moved,
        ..
    } = report;
    text.push_str(&if report.dry_run {
        format!(
            "{} of {} would be moved\n",
            matched.saturating_sub(report.refused),
            count_of(examined, "messages")
        )
    } else {
        format!("{moved} of {} moved\n", count_of(examined, "messages"))
    });
    for line in consent::preview_lines(&report.preview) {
        text.push_str(&format!("{line}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use management_api::MoveSample;

    use super::*;

    #[test]
    fn a_dry_run_shows_where_messages_would_go() {
        let report = MoveReport {
            examined: 9,
            matched: 2,
            dry_run: true,
            samples: vec![MoveSample {
                entry: 7,
                reason: Some("rejected".into()),
                died_in: Some("orders".into()),
                to_exchange: "".into(),
                to_routing_key: "orders".into(),
            }],
            ..MoveReport::default()
        };
        insta::assert_snapshot!(text(&report), @r"
        ENTRY  REASON    DEAD-LETTERED FROM  TO EXCHANGE  TO KEY
            7  rejected  orders                           orders
        2 of 9 messages would be moved
        ");
    }
}
