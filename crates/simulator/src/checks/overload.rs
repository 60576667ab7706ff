//! Checks that saturated disks only slow publishers down.

use std::collections::BTreeSet;

use super::Violation;
use crate::history::{Check, Event, Record, Step};

/// Reports the first nack or election from the start of an overload, which is the only fault of its
/// run, to the recovery.
pub(super) fn check(records: &[Record], violations: &mut Vec<Violation>) {
    let (mut is_overloaded, mut terms) = (false, BTreeSet::new());
    for Record { at, event } in records {
        let text = match *event {
            Event::Overloaded | Event::Recovered => {
                is_overloaded = *event == Event::Overloaded;
                continue;
            }
            Event::Elected { group, term, .. } if terms.insert((group, term)) && is_overloaded => {
                format!("group {group} held an election under overload")
            }
            Event::Message {
                message,
                step: Step::Nacked,
                ..
            } if is_overloaded => {
                format!("m{message} was nacked under overload")
            }
            _ => continue,
        };
        return violations.push(Violation::of_run(Check::Overload, *at, text));
    }
}
