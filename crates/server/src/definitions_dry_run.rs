//! Imports definitions into metadata in memory, to find what a real import would refuse.

use std::collections::BTreeSet;

use broker_core::definitions::Definitions;
use broker_core::metadata::{Destination, VhostRecord};
use broker_core::{Metadata, MetadataChange, Refusal, storable};

const MUST_EXIST: &str = "the start fails unless the data directory has it";

/// An import that changes no broker.
pub(crate) struct DryRun {
    metadata: Metadata,
    /// Whether the broker has stored objects that `metadata` lacks.
    has_unknown_objects: bool,
    /// What a real import would skip, or accept only if an object is already stored.
    pub(crate) warnings: Vec<String>,
}

impl DryRun {
    pub(crate) fn new(metadata: Metadata, has_unknown_objects: bool) -> Self {
        Self {
            metadata,
            has_unknown_objects,
            warnings: Vec::new(),
        }
    }

    /// Applies the definitions as `Broker::import` does. The error names the refused object.
    pub(crate) fn import(&mut self, definitions: &Definitions) -> Result<(), String> {
        let mut skipped = BTreeSet::new();
        for change in self.changes(definitions)? {
            if let MetadataChange::Bind {
                vhost,
                destination: Destination::Queue(queue),
                ..
            } = &change
                && skipped.contains(&(vhost.to_string(), queue.to_string()))
            {
                continue;
            }
            storable::check_change(&change).map_err(|refusal| describe(&change, &refusal))?;
            let Err(refusal) = self.metadata.apply(&change) else {
                continue;
            };
            let text = describe(&change, &refusal);
            match (&change, &refusal) {
                (
                    MetadataChange::DeclareQueue(wanted),
                    Refusal::QueueTypeNotImplemented { .. } | Refusal::DeprecatedFeature { .. },
                ) => {
                    skipped.insert((wanted.vhost.to_string(), wanted.queue.to_string()));
                    self.warnings.push(format!("{text}; the queue is skipped"));
                }
                (
                    _,
                    Refusal::VhostOrUserNotFound { .. }
                    | Refusal::UserNotFound { .. }
                    | Refusal::ExchangeNotFound { .. }
                    | Refusal::QueueNotFound { .. },
                ) if self.has_unknown_objects => {
                    self.warnings.push(format!("{text}; {MUST_EXIST}"));
                }
                _ => return Err(text),
            }
        }
        Ok(())
    }

    /// Returns the changes, after creating the virtual hosts that the broker may have stored.
    fn changes(&mut self, definitions: &Definitions) -> Result<Vec<MetadataChange>, String> {
        loop {
            match definitions.changes(&self.metadata) {
                Err(Refusal::DefinitionsVhostMissing { vhost })
                    if self.has_unknown_objects && !vhost.as_str().is_empty() =>
                {
                    let warning = format!("vhost \"{vhost}\" is not defined; {MUST_EXIST}");
                    self.warnings.push(warning);
                    let record = VhostRecord::default();
                    self.metadata
                        .apply(&MetadataChange::PutVhost { vhost, record })
                        .map_err(|refusal| refusal.to_string())?;
                }
                result => return result.map_err(|refusal| refusal.to_string()),
            }
        }
    }
}

fn describe(change: &MetadataChange, refusal: &Refusal) -> String {
    use MetadataChange as C;
    let why = match refusal {
        // The virtual host has been checked before. RabbitMQ's text names neither.
        Refusal::VhostOrUserNotFound { user, .. } => format!("user \"{user}\" is not defined"),
        other => other.to_string(),
    };
    let (object, vhost) = match change {
        C::PutUser { user, .. } | C::SetUserLimits { user, .. } => {
            return format!("user \"{user}\": {why}");
        }
        C::PutVhost { vhost, .. } | C::SetVhostLimits { vhost, .. } => {
            return format!("vhost \"{vhost}\": {why}");
        }
        C::SetGlobalParameter { name, .. } => return format!("global parameter {name:?}: {why}"),
        C::SetPermission { user, vhost, .. } | C::SetTopicPermission { user, vhost, .. } => {
            (format!("permissions of user \"{user}\""), vhost)
        }
        C::SetPolicy { policy, vhost, .. } => (format!("policy {:?}", policy.name), vhost),
        C::SetParameter { name, vhost, .. } => (format!("parameter {name:?}"), vhost),
        C::DeclareExchange {
            exchange, vhost, ..
        } => (format!("exchange \"{exchange}\""), vhost),
        C::DeclareQueue(wanted) => (format!("queue \"{}\"", wanted.queue), &wanted.vhost),
        C::Bind { source, vhost, .. } => (format!("binding from exchange \"{source}\""), vhost),
        _ => return why,
    };
    format!("{object} in vhost \"{vhost}\": {why}")
}
