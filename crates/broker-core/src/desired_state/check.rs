//! Checks a desired state without a broker: that an empty one would accept its objects, that they refer
//! only to each other, and what they would do there.

use std::collections::BTreeSet;

use super::{DesiredState, references_in};
use crate::consequences::{self, Warning};
use crate::definitions::{
    Definitions, ExchangeDefinition, ImportProgress, ImportReport, ImportedObject, QueueDefinition,
    VhostDefinition,
};
use crate::link_keys::UPSTREAM;
use crate::metadata::{FileObject, Metadata, MetadataChange};
use crate::names::VhostName;
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;
use crate::settings::QueueKind;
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
    /// Whether it leaves the files valid: a reference that need not be defined in them.
    pub is_warning: bool,
}

struct Checker<'a> {
    /// Selects the objects for which an undefined reference is an error.
    needs_definitions: &'a dyn Fn(&ImportedObject) -> bool,
    /// An empty broker that has applied the objects.
    metadata: Metadata,
    violations: Vec<Violation>,
    warnings: Vec<Violation>,
}

impl DesiredState {
    /// Returns what is wrong with the objects. An undefined reference is an error in those that
    /// `needs_definitions` selects, and a warning in the others. The policies themselves have been
    /// validated one by one.
    pub fn check(&self, needs_definitions: impl Fn(&ImportedObject) -> bool) -> Vec<Violation> {
        let objects = &self.objects;
        let definitions = &objects.definitions;
        let mut checker = Checker::importing(&self.with_stand_ins(), &needs_definitions);
        // A refused object would also be missing for all that refer to it.
        if !checker.violations.is_empty() {
            return checker.violations;
        }
        checker.exchange_arguments();
        let external = BTreeSet::from_iter(&objects.external);
        let mut refer = |object: FileObject, section: Option<&str>, prefix, map: &PolicyValue| {
            let name = ImportedObject::of_file_object(&object);
            if let Some(vhost) = object.vhost() {
                let mut named = references_in(vhost, prefix, map);
                named.retain(|(_, own)| !external.contains(own));
                checker.references(&name, section, named);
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
        checker.violations.extend(checker.warnings);
        checker.violations
    }

    /// Returns the warnings that valid files would cause in an empty broker with this default queue type.
    ///
    /// # Errors
    /// The broker would refuse the policies together, although each one is valid.
    pub fn warnings(&self, default_type: QueueKind) -> Result<Vec<Warning>, Violation> {
        let mut definitions = self.with_stand_ins();
        let policies = self.policies.iter().map(|own| &own.vhost);
        let vhosts =
            BTreeSet::from_iter(policies.chain(self.defaults.iter().map(|own| &own.vhost)));
        let all = definitions.vhosts.get_or_insert_default();
        let missing = vhosts.into_iter().filter(|own| !self.creates_vhost(own));
        all.extend(missing.map(|own| VhostDefinition {
            name: own.as_str().into(),
            ..VhostDefinition::default()
        }));
        for own in all {
            (own.metadata.default_queue_type).get_or_insert_with(|| default_type.name().into());
        }
        let mut checker = Checker::importing(&definitions, &|_| false);
        let policies = MetadataChange::ReplaceFilePolicies {
            policies: self.policies.clone(),
            defaults: self.defaults.clone(),
        };
        checker.simulate(&mut ImportProgress::new(ImportReport::default()), &policies);
        if let Some(violation) = checker.violations.pop() {
            return Err(violation);
        }
        // Nothing is known of an external object, nor of an undefined exchange.
        let external = self.objects.external.iter();
        let external = Vec::from_iter(external.map(ImportedObject::of_file_object));
        let is_undefined = |object: &ImportedObject| {
            let vhost = object.vhost.as_ref().filter(|_| object.kind == "exchange");
            let vhost = vhost.and_then(|name| checker.metadata.vhost(name).ok());
            vhost.is_some_and(|vhost| vhost.exchange(&object.name).is_none())
        };
        let is_known =
            |object: &ImportedObject| !external.contains(object) && !is_undefined(object);
        let mut found = consequences::warnings(&checker.metadata);
        found.retain(|own| is_known(&own.object) && own.example.as_ref().is_none_or(is_known));
        Ok(found)
    }

    /// Returns the definitions, with a plain exchange or queue in the place of each external one.
    fn with_stand_ins(&self) -> Definitions {
        let objects = &self.objects;
        let mut all = objects.definitions.clone();
        for object in objects.external.iter().cloned() {
            match object {
                FileObject::Exchange(vhost, name) => {
                    all.exchanges
                        .get_or_insert_default()
                        .push(ExchangeDefinition {
                            name,
                            vhost: Some(vhost),
                            kind: "fanout".into(),
                            durable: true,
                            auto_delete: false,
                            internal: false,
                            arguments: PolicyValue::Map(Vec::new()),
                        });
                }
                FileObject::Queue(vhost, name) => {
                    all.queues.get_or_insert_default().push(QueueDefinition {
                        earlier_arguments: Vec::new(),
                        declared_by: None,
                        paused: None,
                        paused_until_ms: None,
                        name,
                        vhost: Some(vhost),
                        durable: true,
                        kind: None,
                        auto_delete: false,
                        arguments: PolicyValue::Map(Vec::new()),
                    });
                }
                _ => {}
            }
        }
        all
    }
}

impl<'a> Checker<'a> {
    fn importing(
        definitions: &Definitions,
        needs_definitions: &'a dyn Fn(&ImportedObject) -> bool,
    ) -> Self {
        let mut checker = Self {
            needs_definitions,
            warnings: Vec::new(),
            metadata: Metadata::with_all_features(),
            violations: Vec::new(),
        };
        match definitions.plan(&checker.metadata) {
            Ok(plan) => {
                let mut progress = ImportProgress::new(plan.report);
                for change in &plan.changes {
                    checker.simulate(&mut progress, change);
                }
                checker.skipped(progress.into_report());
            }
            Err(refusal) => checker.refused(None, &refusal),
        }
        checker
    }

    fn simulate(&mut self, progress: &mut ImportProgress, change: &MetadataChange) {
        if self.violations.len() < VIOLATIONS_MAX
            && let Err(error) = progress.simulate(change, &mut self.metadata)
        {
            self.refused(error.object, &error.refusal);
        }
    }

    fn add(&mut self, object: Option<ImportedObject>, keys: Vec<String>, reason: String) {
        self.violations.push(Violation {
            object,
            keys,
            reason,
            is_warning: false,
        });
    }

    /// Adds the undefined reference that `describe` finds, if there is room for it.
    fn add_reference(
        &mut self,
        object: Option<ImportedObject>,
        keys: Vec<String>,
        describe: impl FnOnce(&Self) -> Option<String>,
    ) {
        let is_warning = object
            .as_ref()
            .is_some_and(|it| !(self.needs_definitions)(it));
        let count = if is_warning {
            self.warnings.len()
        } else {
            self.violations.len()
        };
        if count < VIOLATIONS_MAX
            && let Some(reason) = describe(self)
        {
            let list = if is_warning {
                &mut self.warnings
            } else {
                &mut self.violations
            };
            list.push(Violation {
                object,
                keys,
                reason,
                is_warning,
            });
        }
    }

    fn refused(&mut self, object: Option<ImportedObject>, refusal: &Refusal) {
        let or_refusal = |reason: Option<String>| reason.or_else(|| Some(refusal.to_string()));
        match refusal {
            Refusal::ExchangeNotFound { exchange, vhost } => {
                self.add_reference(object, Vec::new(), |checker| {
                    or_refusal(checker.missing_exchange(vhost, exchange.as_str()))
                });
            }
            Refusal::QueueNotFound { queue, vhost } => {
                self.add_reference(object, Vec::new(), |checker| {
                    or_refusal(checker.missing_queue(vhost, queue.as_str()))
                });
            }
            Refusal::VhostOrUserNotFound { user, .. } => {
                self.add_reference(object, Vec::new(), |checker| {
                    let users = checker.metadata.users().map(|(name, _)| name.as_str());
                    Some(undeclared("user", user.as_str(), users))
                });
            }
            other => self.add(object, Vec::new(), other.to_string()),
        }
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

    /// Checks that the objects exist which the keys of a section name.
    fn references(
        &mut self,
        object: &ImportedObject,
        section: Option<&str>,
        named: Vec<(String, FileObject)>,
    ) {
        for (key, target) in named {
            let keys = section.map(str::to_owned).into_iter().chain([key]);
            self.add_reference(
                Some(object.clone()),
                keys.collect(),
                |checker| match &target {
                    FileObject::Exchange(vhost, name) => {
                        checker.missing_exchange(vhost, name.as_str())
                    }
                    FileObject::Queue(vhost, name) => checker.missing_queue(vhost, name.as_str()),
                    FileObject::Link(vhost, _, name) => checker.missing_upstream(vhost, name),
                    _ => None,
                },
            );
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
        None if kind == "user" => {
            format!("no file declares the {kind} {name:?}; add it to `{kind}s`, even if it exists")
        }
        None => format!(
            "no file declares the {kind} {name:?}; add it to `{kind}s`, with `external: true` if \
             others declare it"
        ),
    }
}
