//! Updates the queues, connections and limits of the node after a metadata change.

use std::sync::atomic::Ordering;

use broker_core::consequences;
use broker_core::metadata::{MetadataChange, MetadataEvent, MetadataOutcome, QueueRecord};
use broker_core::refusal::Tenant;
use broker_core::settings::{QueueKind, QueueSettings};
use broker_core::unknown_arguments::{self, UnknownArgument};
use broker_core::{Refusal, VhostName, value_checks};

use super::{Engine, delayed};
use crate::queue::Queue;
use crate::queue::dead_letter::waits::DeadLetterWait;
use crate::stats::audit_scope::AuditScope;
use crate::stats::history::Subject;

/// The most arguments of one declaration that are logged by name.
const ARGUMENTS_LOGGED_MAX: usize = 10;

impl Engine {
    /// Registers the queues and delay stores that a change creates. [`Engine::on_events`] starts them.
    pub(crate) fn register_new_queues(&self, events: &[MetadataEvent]) {
        for event in events {
            let queue = match event {
                MetadataEvent::QueueDeclared {
                    record,
                    created: true,
                } => Some(self.new_queue(record)),
                MetadataEvent::ExchangeDeclared {
                    record,
                    created: true,
                } => delayed::store(self, record),
                _ => None,
            };
            if let Some(queue) = queue {
                self.add_declared_queue(queue);
            }
        }
    }

    /// Answers a declaration or a binding that would change nothing, without a log entry. Returns `None`
    /// if only the log can answer it, as it does every refusal.
    pub(crate) fn answer_redeclaration(&self, change: &MetadataChange) -> Option<MetadataOutcome> {
        // The lease comes first, so that what is read has every deletion that was acknowledged by then.
        let is_up_to_date = self.cluster().is_none_or(|cluster| cluster.is_up_to_date());
        if !is_up_to_date || self.context.failure.has_failed() {
            return None;
        }
        let event = self.metadata.redeclaration(change)?;
        value_checks::check_change(change).ok()?;
        let (store, home) = match &event {
            MetadataEvent::QueueDeclared { record, .. } => (Some(record.id), record.home),
            MetadataEvent::ExchangeDeclared { record, .. } => (record.delay_store, self.node_id()),
            _ => (None, self.node_id()),
        };
        // A new queue is in the metadata shortly before it is registered.
        if store.is_some_and(|id| !self.context.has_queue(id)) {
            return None;
        }
        // No other node learns of the declaration, so this one counts it in place of the queue's home.
        self.context.stats.traffic.on_event(&event, home);
        AuditScope::mark_current_recorded();
        let events = vec![event];
        self.log_redeclaration(change, &events);
        Some(MetadataOutcome { events })
    }

    /// Handles the events that a committed metadata change has produced, after
    /// [`Engine::register_new_queues`].
    pub(crate) fn on_events(&self, events: &[MetadataEvent]) {
        // All queues run and have their new settings before one enforces them, so that its dead letters
        // find their target, and do not meet a limit that the same change has lifted.
        events.iter().for_each(|event| self.prepare_queue(event));
        for event in events {
            self.context.stats.traffic.on_event(event, self.node_id());
            self.context.stats.events.metadata(event);
            match event {
                MetadataEvent::QueueDeclared {
                    record,
                    created: true,
                } => {
                    let unknown = unknown_arguments::of_queue(record);
                    log_unknown_arguments(&record.vhost, "queue", record.name.as_str(), &unknown);
                    self.retry_for_queue(&record.vhost, record.name.as_str());
                }
                MetadataEvent::QueueDeleted { record, .. } => self.remove_queue(record.id),
                MetadataEvent::QueueReconfigured { record } => {
                    if let Some(queue) = self.context.queue(record.id) {
                        self.enforce_settings(&queue);
                        self.resend_dead_letters(&queue, DeadLetterWait::Target);
                    }
                }
                MetadataEvent::ConversionChanged { record, change } => {
                    self.on_conversion_event(record, change);
                }
                MetadataEvent::QueuePauseChanged { record } => {
                    let (vhost, queue) = (record.vhost.as_str(), record.name.as_str());
                    if record.paused {
                        let until_ms = record.paused_until_ms;
                        tracing::info!(vhost, queue, until_ms, "paused the deliveries of a queue")
                    } else {
                        tracing::info!(vhost, queue, "resumed the deliveries of a queue")
                    }
                }
                MetadataEvent::QueueArgumentsChanged { record } => {
                    let (vhost, queue) = (record.vhost.as_str(), record.name.as_str());
                    tracing::info!(vhost, queue, "changed the arguments of a queue");
                }
                MetadataEvent::Bound {
                    vhost,
                    binding,
                    created: true,
                } => {
                    self.recent_histories.replay(self, vhost, binding);
                    self.retry_for_binding(vhost, binding);
                }
                MetadataEvent::ExchangeDeclared {
                    record,
                    created: true,
                } => {
                    let unknown = unknown_arguments::of_exchange(record);
                    log_unknown_arguments(
                        &record.vhost,
                        "exchange",
                        record.name.as_str(),
                        &unknown,
                    );
                    self.retry_for_exchange(&record.vhost, record.name.as_str());
                }
                MetadataEvent::ExchangeDeleted { record, .. } => {
                    self.recent_histories.remove(&record.vhost, &record.name);
                    let subject = Subject::Exchange(record.vhost.clone(), record.name.clone());
                    self.context.stats.histories.remove(&subject);
                    if let Some(store) = record.delay_store {
                        self.remove_queue(store);
                    }
                }
                MetadataEvent::NodeJoined { .. }
                | MetadataEvent::NodeForgotten { .. }
                | MetadataEvent::ClusterIdAssigned => {
                    if let Some(cluster) = self.cluster() {
                        cluster.refresh_nodes();
                    }
                }
                MetadataEvent::UserDeleted { user } => {
                    self.forget_tenant(&Tenant::User(user.clone()));
                }
                MetadataEvent::UserLimitsChanged { user } => {
                    self.on_unacked_limit_changed(&Tenant::User(user.clone()));
                }
                MetadataEvent::VhostLimitsChanged { vhost } => {
                    self.on_unacked_limit_changed(&Tenant::Vhost(vhost.clone()));
                    self.context.flow.disk.check_due.notify_one();
                }
                MetadataEvent::VhostTracing { .. } => {
                    self.context.firehose.update(&self.metadata.read());
                }
                MetadataEvent::VhostDeleted { vhost } => self.forget_vhost(vhost),
                _ => {}
            }
        }
        self.recheck_changed_users(events);
        self.context.stats.topology.on_events(events);
    }

    /// Starts the queue or delay store that an event has created, or gives a queue its new settings.
    fn prepare_queue(&self, event: &MetadataEvent) {
        let created = match event {
            MetadataEvent::QueueDeclared {
                record,
                created: true,
            } => Some(record.id),
            MetadataEvent::ExchangeDeclared {
                record,
                created: true,
            } => record.delay_store,
            MetadataEvent::QueueReconfigured { record } => {
                if let Some(queue) = self.context.queue(record.id) {
                    self.log_excess(&queue, record);
                    self.set_settings(&queue, &record.settings);
                }
                None
            }
            _ => None,
        };
        if let Some(queue) = created.and_then(|id| self.context.queue(id)) {
            // This starts the queue's expiry timer (`x-expires`).
            self.activate_queue(&queue);
        }
    }

    /// Logs the arguments that have no effect, if the change has redeclared a queue.
    pub(super) fn log_redeclaration(&self, change: &MetadataChange, events: &[MetadataEvent]) {
        if let MetadataChange::DeclareQueue(wanted) = change
            && let [MetadataEvent::QueueDeclared { record, .. }] = events
        {
            let ignored = unknown_arguments::of_redeclaration(record, &wanted.arguments);
            self.log_ignored_arguments(record, &ignored);
        }
    }

    /// Logs these arguments of a request, but only once for a queue, because clients repeat them.
    pub(crate) fn log_ignored_arguments(&self, record: &QueueRecord, ignored: &[UnknownArgument]) {
        if !ignored.is_empty()
            && let Some(queue) = self.context.queue(record.id)
            && !queue
                .has_logged_ignored_arguments
                .swap(true, Ordering::Relaxed)
        {
            log_unknown_arguments(&record.vhost, "queue", record.name.as_str(), ignored);
        }
    }

    /// Drops the state that the node keeps for a deleted vhost, and closes its connections. Its
    /// queues and exchanges have already been deleted.
    fn forget_vhost(&self, vhost: &VhostName) {
        if self.context.firehose.is_tracing(vhost) {
            self.context.firehose.update(&self.metadata.read());
        }
        self.context.flow.memory.remove_vhost(vhost);
        for session in &self.context.connections {
            if session.options.vhost == *vhost {
                session.is_vhost_deleted.store(true, Ordering::Release);
            }
        }
        self.context.stats.traffic.vhost_deleted(vhost);
        self.context.stats.incidents.remove_vhost(vhost);
        self.context.stats.removals.remove_vhost(vhost);
        self.context.stats.histories.remove_vhost(vhost);
        let refusal = Refusal::VhostDeleted {
            vhost: vhost.clone(),
        };
        self.context
            .close_connections(refusal, |session| session.options.vhost == *vhost);
        self.forget_tenant(&Tenant::Vhost(vhost.clone()));
    }

    /// Drops the usage of a deleted user or vhost, so that a new one with the same name is not
    /// throttled for it.
    fn forget_tenant(&self, tenant: &Tenant) {
        self.connection_rates.remove(tenant);
        self.publish_rates.remove(tenant);
        self.on_unacked_limit_changed(tenant);
    }

    /// Warns if the new settings of a queue remove some of its messages.
    fn log_excess(&self, queue: &Queue, record: &QueueRecord) {
        let settings = &*record.settings;
        let has_limit = settings.max_length.or(settings.max_length_bytes).is_some();
        if !has_limit || record.kind == QueueKind::Stream || self.context.is_starting() {
            return;
        }
        let (counts, _) = queue.local_stats();
        // Unacknowledged messages are not removed now.
        let mut waiting = counts;
        (waiting.unacked, waiting.unacked_bytes) = (0, 0);
        if let Some((limit, removed)) =
            consequences::excess(&QueueSettings::default(), settings, Some(&waiting))
        {
            tracing::warn!(
                vhost = record.vhost.as_str(),
                queue = record.name.as_str(),
                limit = format_args!("{} {}", limit.key, limit.value),
                removed,
                messages = counts.messages(),
                dead_letter_exchange = settings
                    .dead_letter_exchange
                    .as_ref()
                    .map(|name| name.as_str()),
                "a changed policy removes the oldest messages of a queue"
            );
        }
    }
}

fn log_unknown_arguments(vhost: &VhostName, kind: &str, name: &str, arguments: &[UnknownArgument]) {
    for argument in arguments.iter().take(ARGUMENTS_LOGGED_MAX) {
        tracing::warn!(%vhost, kind, name, argument = argument.name,
            "an argument of a declaration has no effect; {}", argument.next_step());
    }
    if arguments.len() > ARGUMENTS_LOGGED_MAX {
        tracing::warn!(%vhost, kind, name, count = arguments.len() - ARGUMENTS_LOGGED_MAX,
            "further arguments of a declaration have no effect; correct the declaration");
    }
}
