//! Decides whether an operator's consent covers the losses of a change.
//!
//! A preview gives its [`Losses`] to the client as a short text, and the client consents by sending that
//! text back. No node has to remember what it has shown.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::Consequence;

/// The most losses that a text has one by one. One more entry stands for all the others.
const LISTED_MAX: usize = 100;
/// Queues change between a preview and the consent. A loss may grow by a quarter and these messages.
const GROWTH_MESSAGES_MAX: u64 = 10;

/// The losses that an operator accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consent {
    /// None.
    #[default]
    Withheld,
    /// Those that a preview has shown.
    Shown(Losses),
    /// All, whatever they are.
    Any,
}

impl Consent {
    /// Returns whether a change with these losses may be made.
    pub fn covers(&self, losses: &Losses) -> bool {
        match self {
            Self::Withheld => losses.is_empty(),
            Self::Shown(shown) => shown.covers(losses),
            Self::Any => true,
        }
    }
}

/// The fingerprint of each loss of a change, with its messages if they can be counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Losses(BTreeMap<u32, Option<u64>>);

type Entry = (u32, Option<u64>);

impl Losses {
    /// Returns the losses among these consequences.
    pub fn of<'a>(consequences: impl IntoIterator<Item = &'a Consequence>) -> Self {
        let entries = consequences
            .into_iter()
            .filter_map(|found| Some((fingerprint(&found.loss()?), found.lost_messages())));
        Self(entries.collect())
    }

    /// Adds removals that need consent although they destroy no message.
    #[must_use]
    pub fn with_removals(mut self, removals: impl Iterator<Item = impl Hash>) -> Self {
        self.0
            .extend(removals.map(|removal| (fingerprint(&removal), None)));
        self
    }

    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let entry = |entry: &str| {
            let (id, messages) = entry.split_once('-')?;
            let messages = match messages {
                "all" => None,
                number => Some(number.parse::<u64>().ok()?),
            };
            Some((u32::from_str_radix(id, 16).ok()?, messages))
        };
        let entries: Option<_> = text.splitn(LISTED_MAX + 1, '.').map(entry).collect();
        entries.map(Self)
    }

    /// Returns whether nothing is lost.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns what to ask consent for, if it has been asked for `self` and the losses are `now` these.
    /// The question changes only if it has to, so that it can be answered while queues fill and drain.
    #[must_use]
    pub fn widened_to(&self, now: &Self) -> Self {
        let mut widened = self.clone();
        // A number is shown now, so the answer must no longer cover any number.
        let is_counted_now =
            |(id, messages): Entry| messages.is_some() && self.0.get(&id) == Some(&None);
        if !self.covers(now) || now.entries().any(is_counted_now) {
            widened.0.extend(&now.0);
        }
        widened
    }

    fn entries(&self) -> impl Iterator<Item = Entry> + '_ {
        self.0.iter().map(|(id, messages)| (*id, *messages))
    }

    fn covers(&self, now: &Self) -> bool {
        let (listed, others): (Vec<Entry>, Vec<Entry>) =
            now.entries().partition(|(id, _)| self.0.contains_key(id));
        let mut entries = listed.into_iter().chain(summary(&others));
        entries.all(|(id, messages)| match (self.0.get(&id), messages) {
            (Some(None), _) => true,
            (Some(Some(shown)), Some(messages)) => {
                messages <= shown.saturating_add(shown / 4 + GROWTH_MESSAGES_MAX)
            }
            (None, _) | (_, None) => false,
        })
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let others = Vec::from_iter(self.entries().skip(LISTED_MAX));
        let entries = self.entries().take(LISTED_MAX).chain(summary(&others));
        let texts = entries.map(|(id, messages)| match messages {
            Some(messages) => format!("{id:08x}-{messages}"),
            None => format!("{id:08x}-all"),
        });
        f.write_str(&Vec::from_iter(texts).join("."))
    }
}

/// Returns one entry that stands for exactly these losses together.
fn summary(entries: &[Entry]) -> Option<Entry> {
    let ids = Vec::from_iter(entries.iter().map(|(id, _)| *id));
    let counted = entries.iter().filter_map(|(_, messages)| *messages);
    let messages = counted.fold(0, u64::saturating_add);
    (!ids.is_empty()).then(|| (fingerprint(&ids), Some(messages)))
}

/// Another release may compute another fingerprint, and then asks again.
fn fingerprint(value: &impl Hash) -> u32 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consequences::Effect;
    use crate::refusal::ResourceKind;

    /// Returns the deletion of queues, each given by its number and its messages.
    fn deletions(queues: impl IntoIterator<Item = (u32, Option<u64>)>) -> Losses {
        let found = queues.into_iter().map(|(number, messages)| Consequence {
            vhost: "/".into(),
            kind: ResourceKind::Queue,
            name: format!("q{number}").into(),
            messages,
            effect: Effect::Deleted(0),
        });
        Losses::of(&Vec::from_iter(found))
    }

    fn consent_to(losses: &Losses) -> Consent {
        Consent::Shown(Losses::parse(&losses.to_string()).unwrap())
    }

    #[test]
    fn consent_covers_what_was_shown_and_a_little_more() {
        let consent = consent_to(&deletions([(1, Some(100)), (2, None)]));
        for (now, is_covered) in [
            (vec![], true),
            (vec![(1, Some(1))], true),
            (vec![(1, Some(135)), (2, Some(9_999))], true),
            (vec![(1, Some(136))], false),
            (vec![(1, None)], false),
            (vec![(1, Some(100)), (3, Some(1))], false),
        ] {
            let losses = deletions(now.clone());
            assert_eq!(consent.covers(&losses), is_covered, "{now:?}");
            assert_eq!(Consent::Withheld.covers(&losses), now.is_empty());
            assert!(Consent::Any.covers(&losses));
        }
    }

    #[test]
    fn the_text_of_very_many_losses_is_short_and_covers_no_other() {
        let many = |queues, messages| deletions((0..queues).map(|at| (at, Some(messages))));
        let shown = many(5_000, 1);
        assert!(shown.to_string().len() < 2_000);
        let consent = consent_to(&shown);
        assert!(consent.covers(&shown));
        assert!(!consent.covers(&many(5_001, 1)));
        assert!(!consent.covers(&many(5_000, 2)));
    }

    #[test]
    fn a_question_changes_only_for_a_loss_that_it_does_not_cover() {
        let asked = deletions([(1, Some(2)), (2, Some(2))]);
        assert_eq!(asked.widened_to(&deletions([(1, Some(5))])), asked);
        assert_eq!(
            asked.widened_to(&deletions([(1, Some(302))])),
            deletions([(1, Some(302)), (2, Some(2))])
        );
        assert_eq!(deletions([(1, None)]).widened_to(&asked), asked);
        let counted = deletions([(1, Some(2))]);
        assert_eq!(deletions([(1, None)]).widened_to(&counted), counted);
    }

    #[test]
    fn other_texts_are_no_consent() {
        let too_long = ["1-1"; LISTED_MAX + 2].join(".");
        for text in ["", "true", "1-", "x-1", "1-1.", too_long.as_str()] {
            assert_eq!(Losses::parse(text), None, "{text}");
        }
    }
}
