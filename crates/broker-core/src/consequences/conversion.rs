//! The plan of a conversion: which queues can become quorum queues, and what they will do differently.

use std::collections::BTreeSet;

use super::{Consequence, Proposal, QueueContents, Transition};
use crate::metadata::{
    CONVERSIONS_MAX, ConversionStep, Metadata, MetadataChange, QueueId, QueueRecord,
};
use crate::names::{QueueName, VhostName};
use crate::queue::{QUORUM_PRIORITY_DEFAULT, QUORUM_PRIORITY_MAX, QUORUM_UNLIMITED_PREFETCH};
use crate::refusal::Refusal;
use crate::settings::QueueSettings;

/// Something that a queue does differently after its conversion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The setting or the subject.
    pub key: &'static str,
    /// What changes, in full sentences.
    pub text: String,
}

/// What the conversion of one queue would do.
#[derive(Clone, Debug)]
pub struct PlannedConversion {
    /// The vhost.
    pub vhost: VhostName,
    /// The queue.
    pub queue: QueueName,
    /// What will behave differently, or why the queue cannot be converted.
    pub outcome: Result<Vec<Difference>, Refusal>,
}

/// The conversion of some queues of one vhost.
#[derive(Clone, Debug)]
pub struct ConversionPlan {
    planned: Vec<PlannedConversion>,
    change: Option<MetadataChange>,
    before: Metadata,
    after: Metadata,
}

impl ConversionPlan {
    /// Plans the conversion of these queues. It copies the metadata.
    pub fn new(metadata: &Metadata, vhost: &VhostName, queues: &[QueueName]) -> Self {
        let mut count = metadata.conversions().count();
        let mut outcome_of = |queue: &QueueName| -> Result<Vec<Difference>, Refusal> {
            metadata.check_conversion(vhost, queue)?;
            let source = metadata.usable_queue(vhost, queue.as_str(), None)?;
            if metadata.conversion_of(source.id).is_none() {
                if count >= CONVERSIONS_MAX {
                    let (what, limit) = ("conversion".into(), CONVERSIONS_MAX as u64);
                    return Err(Refusal::TableFull { what, limit });
                }
                count += 1;
            }
            Ok(differences(metadata, source))
        };
        let planned = Vec::from_iter(queues.iter().map(|queue| PlannedConversion {
            vhost: vhost.clone(),
            queue: queue.clone(),
            outcome: outcome_of(queue),
        }));
        let accepted = planned.iter().filter(|one| one.outcome.is_ok());
        let queues = Vec::from_iter(accepted.map(|one| one.queue.clone()));
        let change = (!queues.is_empty()).then(|| MetadataChange::ConvertQueues {
            step: ConversionStep::Request {
                vhost: vhost.clone(),
                queues,
            },
        });
        let mut after = metadata.clone();
        Self {
            planned,
            // The checks above are those of the change.
            change: change.filter(|change| after.apply(change).is_ok()),
            before: metadata.clone(),
            after,
        }
    }

    /// Returns the outcome for each queue, in the order in which they were named.
    pub fn planned(&self) -> &[PlannedConversion] {
        &self.planned
    }

    /// Returns the change that requests the conversions which are not refused, if there are any.
    pub fn change(&self) -> Option<MetadataChange> {
        self.change.clone()
    }

    fn transition(&self) -> Transition<'_> {
        Transition {
            before: &self.before,
            after: &self.after,
        }
    }
}

impl Proposal for ConversionPlan {
    fn queues(&self) -> Vec<QueueId> {
        self.transition().queues()
    }

    fn consequences(&self, contents: &QueueContents) -> Vec<Consequence> {
        self.transition().consequences(contents)
    }
}

/// Returns the conversions that `after` has requested and `before` has not.
pub fn requested_conversions(before: &Metadata, after: &Metadata) -> Vec<PlannedConversion> {
    let sources = after.requested_since(before).into_iter();
    Vec::from_iter(sources.map(|source| PlannedConversion {
        vhost: source.vhost.clone(),
        queue: source.name.clone(),
        outcome: Ok(differences(after, &source)),
    }))
}

#[derive(Default)]
struct Differences(Vec<Difference>);

impl Differences {
    fn add(&mut self, key: &'static str, text: impl Into<String>) {
        let text = text.into();
        self.0.push(Difference { key, text });
    }

    /// Adds a setting if its value changes.
    fn compare<T: PartialEq + ToString>(
        &mut self,
        key: &'static str,
        old: Option<T>,
        new: Option<T>,
    ) {
        if old != new {
            let [old, new] = [old, new]
                .map(|value| value.map_or_else(|| "none".to_owned(), |value| value.to_string()));
            self.add(key, format!("Its {key} changes from {old} to {new}."));
        }
    }

    fn of_policies(&mut self, old: &QueueRecord, new: &QueueRecord) {
        let names = |record: &QueueRecord| -> BTreeSet<String> {
            let ordinary = record.policy.iter().chain(record.additive_policies.iter());
            let ordinary = ordinary.map(|name| format!("The policy '{name}'"));
            let operator = record.operator_policy.iter();
            let operator = operator.map(|name| format!("The operator policy '{name}'"));
            ordinary.chain(operator).collect()
        };
        let (old, new) = (names(old), names(new));
        for policy in old.difference(&new) {
            self.add("policy", format!("{policy} ceases to apply."));
        }
        for policy in new.difference(&old) {
            self.add("policy", format!("{policy} begins to apply."));
        }
    }

    fn of_arguments(&mut self, old: &QueueRecord, new: &QueueRecord) {
        for (name, _) in old.arguments.iter() {
            if !new.arguments.contains_key(name.as_bytes()) {
                let name = String::from_utf8_lossy(name.as_bytes());
                let text = format!("The argument {name} is removed. Clients may still declare it.");
                self.add("argument", text);
            }
        }
    }

    fn of_settings(&mut self, old: &QueueSettings, new: &QueueSettings) {
        self.compare("delivery-limit", old.delivery_limit, new.delivery_limit);
        let numbers = |settings: &QueueSettings| {
            [
                ("consumer-timeout", settings.consumer_timeout_ms),
                ("message-ttl", settings.message_ttl_ms),
                ("expires", settings.expires_ms),
                ("max-length", settings.max_length),
                ("max-length-bytes", settings.max_length_bytes),
                ("capacity-bytes", settings.capacity_bytes),
                ("capacity-messages", settings.capacity_messages),
                ("max-consumers", settings.max_consumers),
                ("default-prefetch", settings.default_prefetch.map(u64::from)),
                ("max-prefetch", settings.max_prefetch.map(u64::from)),
            ]
        };
        for ((key, old), (_, new)) in numbers(old).into_iter().zip(numbers(new)) {
            self.compare(key, old, new);
        }
        let words = |settings: &QueueSettings| {
            let exchange = settings.dead_letter_exchange.as_ref();
            let strategy = exchange.map(|_| settings.dead_letter_strategy.name());
            let key = settings.dead_letter_routing_key.as_deref();
            let retry = settings.delayed_retry.map(|retry| retry.kind.name());
            [
                ("overflow", Some(settings.overflow.name())),
                ("dead-letter-exchange", exchange.map(|name| name.as_str())),
                ("dead-letter-routing-key", key),
                ("dead-letter-strategy", strategy),
                ("delayed-retry-type", retry),
            ]
            .map(|(key, word)| (key, word.map(|word| format!("'{word}'"))))
        };
        for ((key, old), (_, new)) in words(old).into_iter().zip(words(new)) {
            self.compare(key, old, new);
        }
    }

    /// Adds what the types do differently with the same settings.
    fn of_types(&mut self, old: &QueueSettings, new: &QueueSettings) {
        let before = match old.max_priority {
            Some(max) => format!("It has the priorities 0 to {max} now, with 0 as the default."),
            None => "It ignores priorities now.".to_owned(),
        };
        self.add(
            "priorities",
            format!(
                "{before} It will have the priorities 0 to {QUORUM_PRIORITY_MAX}, with \
                 {QUORUM_PRIORITY_DEFAULT} as the default, also for the messages that it holds."
            ),
        );
        self.add(
            "requeues",
            "A requeued message will no longer return to its position. Requeued messages will come \
             first, in the order of their return.",
        );
        self.add(
            "deliveries",
            "A job that is still unacknowledged at the switch will be delivered again, with its \
             redelivered flag.",
        );
        self.add("persistence", "Transient messages will be stored too.");
        self.add(
            "consumers",
            format!(
                "A consumer without a prefetch limit will hold at most {QUORUM_UNLIMITED_PREFETCH} \
                 deliveries, and a consumer can no longer be exclusive."
            ),
        );
        self.add(
            "deletion",
            "A deletion with if-empty or if-unused will be refused.",
        );
        if new.max_length_bytes.or(new.capacity_bytes).is_some() {
            self.add(
                "sizes",
                "Its limits in bytes will count the properties of a message too.",
            );
        }
        if new.single_active_consumer {
            self.add(
                "single-active-consumer",
                "The switch waits until the active consumer holds no delivery. Another consumer may \
                 be active afterwards, and basic.get will be refused.",
            );
        }
    }
}

fn differences(metadata: &Metadata, source: &QueueRecord) -> Vec<Difference> {
    let (target, mut found) = (metadata.as_converted(source), Differences::default());
    found.of_policies(source, &target);
    found.of_settings(&source.settings, &target.settings);
    found.of_arguments(source, &target);
    found.of_types(&source.settings, &target.settings);
    found.0
}
