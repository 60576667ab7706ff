//! Lets each entry of `accept_loss` cover one change.
//!
//! An entry is *spent* once the change that it names has been applied, whether or not messages were lost.
//! The metadata records that in the same change, and forgets it when the files no longer have the entry.

use std::collections::BTreeSet;

use super::DesiredState;
use crate::consequences::{self, Consequence, Loss, Warning};
use crate::definitions::ImportedObject;
use crate::metadata::{FILE_REVISIONS_PREFIX, FileOwner, Metadata, MetadataChange, SetId};
use crate::policy_value::PolicyValue;
use crate::refusal::ResourceKind;

const SPENT_CONSENTS: &str = "spent_consents.";

fn parameter(set: &SetId) -> String {
    let owner = match set.owner {
        FileOwner::Broker => "broker",
        FileOwner::Client => "client",
    };
    let name = set
        .name
        .as_ref()
        .map_or_else(String::new, |name| format!(".{name}"));
    format!("{FILE_REVISIONS_PREFIX}{SPENT_CONSENTS}{owner}{name}")
}

/// Returns the recorded entries of a set.
fn recorded(metadata: &Metadata, set: &SetId) -> BTreeSet<(String, String)> {
    let wanted = parameter(set);
    let found = metadata
        .global_parameters()
        .find(|(name, _)| *name == wanted);
    found
        .map(|(_, value)| entries_in(value))
        .unwrap_or_default()
}

/// Returns the entries of a record, each as its vhost and its description.
fn entries_in(record: &PolicyValue) -> BTreeSet<(String, String)> {
    let PolicyValue::List(entries) = record else {
        return BTreeSet::new();
    };
    let text = |entry: &PolicyValue, key| Some(entry.get(key)?.as_text()?.to_owned());
    let entries = entries.iter();
    entries
        .filter_map(|own| text(own, "vhost").zip(text(own, "loss")))
        .collect()
}

fn entry_of(loss: &Loss) -> (String, String) {
    (loss.vhost.to_string(), loss.to_string())
}

/// Returns the vhost and the description of each spent entry that the applied files still have.
pub fn spent_consents(metadata: &Metadata) -> BTreeSet<(String, String)> {
    let prefix = format!("{FILE_REVISIONS_PREFIX}{SPENT_CONSENTS}");
    let records = metadata
        .global_parameters()
        .filter(|(name, _)| name.starts_with(&prefix));
    records.flat_map(|(_, value)| entries_in(value)).collect()
}

impl DesiredState {
    fn consents(&self) -> impl Iterator<Item = &Loss> {
        self.objects.accepted_losses.iter()
    }

    /// Returns the entries that still permit a loss, and a warning for each of the others.
    pub fn valid_consents(
        &self,
        metadata: &Metadata,
        owner: FileOwner,
    ) -> (Vec<Loss>, Vec<Warning>) {
        let record = recorded(metadata, &self.set_id(owner));
        let is_spent =
            |loss: &Loss| record.contains(&entry_of(loss)) || loss.has_taken_place(metadata);
        let (spent, valid): (Vec<_>, _) = self.consents().cloned().partition(is_spent);
        let warnings = spent.into_iter().map(|loss| {
            let kind = match loss.kind {
                ResourceKind::Queue => "queue",
                ResourceKind::Exchange => "exchange",
            };
            Warning {
                object: ImportedObject::new(kind, Some(&loss.vhost), &loss.name),
                text: "has an entry in `accept_loss` that is spent, and permits nothing more"
                    .to_owned(),
                next: "remove the entry".to_owned(),
                example: None,
                affected: 0,
            }
        });
        (valid, warnings.collect())
    }

    /// Returns the change that records which entries are spent after going from `before` to `after`.
    pub(super) fn record_spent_consents(
        &self,
        (before, after): (&Metadata, &Metadata),
        owner: FileOwner,
    ) -> Option<MetadataChange> {
        let set = self.set_id(owner);
        let old = recorded(before, &set);
        // Several clients may apply files of their own, each for the vhosts that it names.
        let is_foreign = |(vhost, _): &&(String, String)| {
            owner == FileOwner::Client && !self.creates_vhost(&vhost.as_str().into())
        };
        let mut new = BTreeSet::from_iter(old.iter().filter(is_foreign).cloned());
        if self.consents().next().is_some() {
            let possible = consequences::between(before, after, |_| None);
            let possible = BTreeSet::from_iter(possible.iter().filter_map(Consequence::loss));
            let spent = self.consents().filter(|loss| {
                old.contains(&entry_of(loss))
                    || possible.contains(loss)
                    || loss.has_taken_place(after)
            });
            new.extend(spent.map(entry_of));
        }
        if new == old {
            return None;
        }
        let entries = new.into_iter().map(|(vhost, loss)| {
            let fields = [("vhost", vhost), ("loss", loss)];
            PolicyValue::Map(
                fields
                    .map(|(key, own)| (key.into(), PolicyValue::text(own)))
                    .into(),
            )
        });
        Some(MetadataChange::SetGlobalParameter {
            name: parameter(&set).into(),
            value: PolicyValue::List(entries.collect()),
        })
    }
}
