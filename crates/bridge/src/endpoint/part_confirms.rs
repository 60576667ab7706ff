//! Turns the confirms of a local destination into one outcome for each message.
//!
//! This broker confirms each part of a publish separately, so the sequence numbers of its channel
//! run ahead of those of the link. Every publish on the channel must be recorded here.

use std::collections::BTreeMap;

use broker::PublishParts;

use crate::message::Outcome;

/// Both maps are bounded by the publishes in flight and their targets.
#[derive(Default)]
pub(super) struct PartConfirms {
    /// The link's sequence number of the latest message.
    last_message: u64,
    /// The channel's sequence number of the latest part.
    last_part: u64,
    /// The message of each unanswered part, and its position among the parts of that message.
    unanswered: BTreeMap<u64, (u64, usize)>,
    /// The attempts by message. One that addresses a queue by name has none.
    attempts: BTreeMap<u64, Attempt>,
}

struct Attempt {
    parts: PublishParts,
    unanswered: usize,
    nacked: Vec<usize>,
}

impl PartConfirms {
    /// Records the publish of a message. `None` is a publish that gets one confirm.
    pub(super) fn record(&mut self, parts: Option<PublishParts>) {
        self.last_message += 1;
        let count = parts.as_ref().map_or(1, PublishParts::count);
        for position in 0..count {
            self.last_part += 1;
            self.unanswered
                .insert(self.last_part, (self.last_message, position));
        }
        if let Some(parts) = parts {
            let attempt = Attempt {
                parts,
                unanswered: count,
                nacked: Vec::new(),
            };
            self.attempts.insert(self.last_message, attempt);
        }
    }

    /// Replaces the confirms of parts by the outcomes of the messages that they complete.
    pub(super) fn combine(&mut self, outcomes: &mut Vec<Outcome>) {
        for outcome in std::mem::take(outcomes) {
            match outcome {
                Outcome::Confirm {
                    sequence,
                    multiple,
                    is_ack,
                } => {
                    while let Some((message, position)) = self.take_part(sequence, multiple) {
                        outcomes.extend(self.answer(message, position, is_ack));
                    }
                }
                other => outcomes.push(other),
            }
        }
    }

    /// Removes the next part that a confirm covers.
    fn take_part(&mut self, sequence: u64, multiple: bool) -> Option<(u64, usize)> {
        if !multiple {
            return self.unanswered.remove(&sequence);
        }
        let oldest = self.unanswered.first_entry()?;
        if *oldest.key() > sequence {
            return None;
        }
        Some(oldest.remove())
    }

    /// Returns the outcome of the message, if this was its last part.
    fn answer(&mut self, sequence: u64, position: usize, is_ack: bool) -> Option<Outcome> {
        if let Some(attempt) = self.attempts.get_mut(&sequence) {
            attempt.unanswered -= 1;
            if !is_ack {
                attempt.nacked.push(position);
            }
            if attempt.unanswered > 0 {
                return None;
            }
        }
        Some(match self.attempts.remove(&sequence) {
            Some(attempt) if !attempt.nacked.is_empty() => Outcome::Refused {
                sequence,
                by: Box::new(attempt.parts.into_refused(&attempt.nacked)),
            },
            _ => Outcome::Confirm {
                sequence,
                multiple: false,
                is_ack,
            },
        })
    }
}
