//! Checks a desired state without a broker: that an empty one would accept its objects, and that they
//! refer only to each other.

use super::DesiredState;
use crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use crate::definitions::{ImportProgress, ImportReport, ImportedObject};
use crate::link_keys::UPSTREAM;
use crate::metadata::{FileObject, Metadata};
use crate::names::VhostName;
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;
use crate::spelling::nearest_word;
use crate::unknown_arguments;

/// More are not looked for, because each suggestion compares a name with all others.
const VIOLATIONS_MAX: usize = 100;

/// Something that is wrong with an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The object, unless it is wrong with all of them together.
    pub object: Option<ImportedObject>,
    /// The keys that lead from the object's entry to the wrong value. Empty for the whole entry.
    pub keys: Vec<String>,
    /// What is wrong, and what to do.
    pub reason: String,
}

struct Checker {
    /// An empty broker that has applied the objects.
    metadata: Metadata,
    violations: Vec<Violation>,
}

impl DesiredState {
    /// Returns what is wrong with the objects, and with the references of the policies and defaults that
    /// `is_strict` selects. The policies themselves have been validated one by one.
    pub fn check(&self, is_strict: impl Fn(&ImportedObject) -> bool) -> Vec<Violation> {
        let Some(objects) = &self.objects else {
            return Vec::new();
        };
        let mut checker = Checker {
            metadata: Metadata::default(),
            violations: Vec::new(),
        };
        for change in checker.metadata.due_upgrades() {
            checker
                .metadata
                .apply(&change)
                .expect("an upgrade is never refused");
        }
        let definitions = &objects.definitions;
        match definitions.plan(&checker.metadata) {
            Ok(plan) => {
                let mut progress = ImportProgress::new(plan.report);
                for change in &plan.changes {
                    if checker.violations.len() < VIOLATIONS_MAX
                        && let Err(error) = progress.simulate(change, &mut checker.metadata)
                    {
                        checker.refused(error.object, &error.refusal);
                    }
                }
                checker.skipped(progress.into_report());
            }
            Err(refusal) => checker.refused(None, &refusal),
        }
        // A refused object would also be missing for all that refer to it.
        if !checker.violations.is_empty() {
            return checker.violations;
        }
        checker.exchange_arguments();
        let mut refer = |object: FileObject, section: Option<&str>, prefix, map: &PolicyValue| {
            let name = ImportedObject::of_file_object(&object);
            if let Some(vhost) = object.vhost().filter(|_| is_strict(&name)) {
                checker.references(&name, vhost, (section, prefix), map);
            }
        };
        for own in &self.policies {
            let object = FileObject::Policy(own.vhost.clone(), own.scope, own.policy.name.clone());
            refer(
                object,
                Some("definition"),
                "",
                own.policy.definition.as_ref().unwrap_or(&PolicyValue::Null),
            );
        }
        for own in &self.defaults {
            refer(
                FileObject::Defaults(own.vhost.clone()),
                None,
                "",
                &own.definition,
            );
        }
        for own in definitions.queues.iter().flatten() {
            if let Some(vhost) = own.vhost.clone() {
                refer(
                    FileObject::Queue(vhost, own.name.clone()),
                    Some("arguments"),
                    "x-",
                    &own.arguments,
                );
            }
        }
        for own in definitions.exchanges.iter().flatten() {
            if let Some(vhost) = own.vhost.clone() {
                refer(
                    FileObject::Exchange(vhost, own.name.clone()),
                    Some("arguments"),
                    "",
                    &own.arguments,
                );
            }
        }
        checker.violations
    }
}

impl Checker {
    fn add(&mut self, object: Option<ImportedObject>, keys: Vec<String>, reason: String) {
        self.violations.push(Violation {
            object,
            keys,
            reason,
        });
    }

    fn refused(&mut self, object: Option<ImportedObject>, refusal: &Refusal) {
        let reason = match refusal {
            Refusal::ExchangeNotFound { exchange, vhost } => {
                self.missing_exchange(vhost, exchange.as_str())
            }
            Refusal::QueueNotFound { queue, vhost } => self.missing_queue(vhost, queue.as_str()),
            Refusal::VhostOrUserNotFound { user, .. } => Some(undeclared(
                "user",
                user.as_str(),
                self.metadata.users().map(|(name, _)| name.as_str()),
            )),
            other => Some(other.to_string()),
        };
        self.add(
            object,
            Vec::new(),
            reason.unwrap_or_else(|| refusal.to_string()),
        );
    }

    fn skipped(&mut self, report: ImportReport) {
        for note in report.skipped {
            self.add(Some(note.object), Vec::new(), note.reason);
        }
    }

    fn exchange_arguments(&mut self) {
        let records = self.metadata.vhosts().flat_map(|vhost| vhost.exchanges());
        for record in Vec::from_iter(records.map(|own| own.record().clone())) {
            for argument in unknown_arguments::of_exchange(&record) {
                let reason = match argument.nearest {
                    Some(nearest) => format!("unknown argument; did you mean `{nearest}`?"),
                    None => "unknown argument for this type of exchange; remove it".to_owned(),
                };
                let object = ImportedObject::new("exchange", Some(&record.vhost), &record.name);
                self.add(
                    Some(object),
                    vec!["arguments".to_owned(), argument.name],
                    reason,
                );
            }
        }
    }

    /// Checks the exchanges, the queue and the upstream that a definition or a table of arguments names.
    fn references(
        &mut self,
        object: &ImportedObject,
        vhost: &VhostName,
        (section, prefix): (Option<&str>, &str),
        map: &PolicyValue,
    ) {
        if self.violations.len() >= VIOLATIONS_MAX {
            return;
        }
        let get = |key: &str| map.get(&format!("{prefix}{key}"))?.as_text();
        let exchange = |key| Some((key, self.missing_exchange(vhost, get(key)?)?));
        let key = "dead-letter-routing-key";
        let target = get(key).filter(|name| {
            get("dead-letter-exchange") == Some("") && *name != DEFAULT_DEAD_LETTER_QUEUE
        });
        let queue = target.and_then(|name| Some((key, self.missing_queue(vhost, name)?)));
        for (key, reason) in [
            exchange("dead-letter-exchange"),
            exchange("alternate-exchange"),
            queue,
            get(UPSTREAM).and_then(|name| Some((UPSTREAM, self.missing_upstream(vhost, name)?))),
        ]
        .into_iter()
        .flatten()
        {
            let keys = section
                .map(str::to_owned)
                .into_iter()
                .chain([format!("{prefix}{key}")]);
            self.add(Some(object.clone()), keys.collect(), reason);
        }
    }

    fn missing_exchange(&self, vhost: &VhostName, name: &str) -> Option<String> {
        let vhost = self
            .metadata
            .vhost(vhost)
            .ok()
            .filter(|own| own.exchange(name).is_none())?;
        Some(undeclared(
            "exchange",
            name,
            vhost.exchanges().map(|own| own.record().name.as_str()),
        ))
    }

    fn missing_upstream(&self, vhost: &VhostName, name: &str) -> Option<String> {
        if self.metadata.parameter(UPSTREAM, vhost, name).is_some() {
            return None;
        }
        let all = self.metadata.vhost(vhost).ok()?.parameters();
        let upstreams = all.filter(|own| *own.component == *UPSTREAM);
        Some(undeclared(
            "upstream",
            name,
            upstreams.map(|own| &*own.name),
        ))
    }

    fn missing_queue(&self, vhost: &VhostName, name: &str) -> Option<String> {
        let vhost = self
            .metadata
            .vhost(vhost)
            .ok()
            .filter(|own| own.queue(name).is_none())?;
        Some(undeclared(
            "queue",
            name,
            vhost.queues().map(|own| own.name.as_str()),
        ))
    }
}

fn undeclared<'a>(kind: &str, name: &str, declared: impl Iterator<Item = &'a str>) -> String {
    let mut declared = Vec::from_iter(declared);
    // Of two equally near names, the same one is suggested every time.
    declared.sort_unstable();
    match nearest_word(name, declared.into_iter()) {
        Some(nearest) => format!("no file declares the {kind} {name:?}; did you mean {nearest:?}?"),
        None => {
            format!("no file declares the {kind} {name:?}; add it to `{kind}s`, even if it exists")
        }
    }
}
