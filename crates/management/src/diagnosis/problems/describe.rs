//! Turns findings into problems: what is wrong, why, and the next step.

use broker::admin::{DeadLetterFailure, Usage};
use broker_core::dead_letter::DeadLetterBlock;
use broker_core::flow::{CapacityLimits, DiskLimit};
use broker_core::metadata::QueueRecord;
use management_api::risk_checks::{queue_command, vhost_command};
use management_api::text::{bytes, counted, duration_ms};
use management_api::{Problem, ProblemObject, encoded};

use crate::base::time::{date_of, iso8601, to_wall_ms};
use crate::diagnosis::bottleneck::{
    OVERDUE_STEP, STUCK_NEXT_STEP, describe_overdue, describe_stuck, disk_limit_step,
};
use crate::diagnosis::holding::HOLDING_STEP;
use crate::diagnosis::{failures, saturation};
use crate::findings::{
    BlockCause, Condition, Finding, MemoryShortage, NodeCondition, QueueCondition,
};

/// The next step for the messages in a default dead-letter queue.
pub(crate) const REDRIVE_STEP: &str = "fix the cause that their x-death header names, then redrive \
     them to their queues if those exist and are not full, or purge them";
/// A redrive into a queue at its length limit drops that queue's oldest messages.
const REDRIVE_PREVIEW: &str = "sluicectl redrive --dry-run";
/// The next step for dead letters that their target does not accept.
pub(super) const REFUSED_STEP: &str = "consume from the target queue, or raise its length limit";
/// The next step for dead letters that wait for room in the default dead-letter queue.
const FULL_DEFAULT_QUEUE_STEP: &str = "redrive or purge the messages in sluicemq.dead-letters, or \
     raise quorum.default_dead_letter_queue_max_total_size and any \
     quorum.default_dead_letter_queue_max_size";
/// The next step for messages that cannot be read from disk.
pub(super) const UNREADABLE_STEP: &str =
    "stop the node and run `sluicemq check-data` to find the damage";

/// For whom and when findings are described.
pub(super) struct Audience<'a> {
    /// The name of this node.
    pub(super) node: &'a str,
    /// Whether the user may see the figures of nodes and of other users' vhosts.
    pub(super) is_monitor: bool,
    /// Whether a problem with several queues may name this one.
    pub(super) sees_queue: &'a dyn Fn(&QueueRecord) -> bool,
    pub(super) now_ms: u64,
}

impl Audience<'_> {
    pub(super) fn problem(&self, finding: &Finding) -> Problem {
        let described = match &finding.condition {
            Condition::Node(name, condition) => self.node_problem(name, condition),
            Condition::Group { views, queues } => {
                super::group_check::problem(views, queues, self.sees_queue)
            }
            Condition::VhostDiskLimit(vhost, usage) => self.vhost_problem(vhost.as_str(), usage),
            Condition::ObjectMemory(view) => super::object_check::problem(view, self),
            Condition::Zones(risks) => super::zone_check::problem(risks),
            Condition::Link(link) => super::link_checks::problem(link),
            Condition::Queue(record, condition) => {
                queue_problem(record, condition, self.is_monitor)
            }
            Condition::Drops(drops) => super::drops::problem(drops, self.now_ms),
            Condition::Unroutable(exchange, messages) => {
                super::unroutable::problem(exchange, *messages)
            }
        };
        Problem {
            kind: finding.condition.kind().name().to_owned(),
            severity: finding.severity().to_owned(),
            since: date_of(finding.since_ms),
            duration_ms: self.now_ms.saturating_sub(finding.since_ms),
            node: self.node.to_owned(),
            ..described
        }
    }

    fn node_problem(&self, name: &str, condition: &NodeCondition) -> Problem {
        let accept;
        let (state, cause, next, command) = match condition {
            NodeCondition::Unreachable => (
                "is unreachable",
                format!(
                    "node {} has no link to it, and cannot use the classic queues that it hosts",
                    self.node
                ),
                "check its log and start it, or restore the network between the nodes",
                Some("sluicectl cluster nodes"),
            ),
            NodeCondition::ReplicaDiffers(differences) => (
                "has replicas that differ from those of the other members",
                super::replica_check::cause(differences),
                super::replica_check::next_step(differences),
                None,
            ),
            NodeCondition::ResizeBlocked(obstacle) => (
                "cannot resize its cluster",
                obstacle.to_string(),
                obstacle.next_step(),
                Some("sluicectl cluster nodes"),
            ),
            NodeCondition::ClusterTooSmall(nodes, target) => (
                "lacks peers that it is configured to have",
                format!("its cluster has {nodes} of {target} nodes, and peers are not discovered"),
                "list the nodes in cluster.nodes, or lower cluster.target_size, which \
                 cluster_formation in rabbitmq.conf also sets",
                None,
            ),
            NodeCondition::MemoryAlarm(MemoryShortage::Container) => (
                "is blocking all publishers",
                "memory alarm: its container has used 90 % of its memory limit, which includes files \
                 on tmpfs, sockets and other processes"
                    .to_owned(),
                "raise the container's memory limit; if the data directory is on tmpfs, move it to a \
                 disk, or consume the queues that have messages",
                Some("sluicectl disk"),
            ),
            NodeCondition::MemoryAlarm(MemoryShortage::Watermark(figures)) => (
                "is blocking all publishers",
                match figures.filter(|_| self.is_monitor) {
                    Some((used, limit)) => {
                        format!("memory alarm: {} used of {}", bytes(used), bytes(limit))
                    }
                    None => "memory alarm".to_owned(),
                },
                "consume or purge the largest queues, or raise memory.high_watermark",
                Some("sluicectl top --once --by bytes"),
            ),
            NodeCondition::InFlightMemory(accounts) => (
                "is short of memory for deliveries and links",
                if self.is_monitor {
                    crate::memory::in_flight::describe_waits(accounts)
                } else {
                    "a virtual host has used up its share".to_owned()
                },
                "close consumers that do not read, unblock the destinations of links, federate \
                 fewer queues, or raise memory.high_watermark",
                None,
            ),
            NodeCondition::DiskAlarm(figures) => (
                "is blocking all publishers",
                if self.is_monitor {
                    format!("disk alarm: {}", super::disk_check::cause(figures))
                } else {
                    "disk alarm".to_owned()
                },
                super::disk_check::next_step(figures),
                Some("sluicectl disk"),
            ),
            NodeCondition::DiskFilling(figures) => (
                "is running out of disk space",
                super::disk_check::cause(figures),
                super::disk_check::next_step(figures),
                Some("sluicectl disk"),
            ),
            NodeCondition::FilesDamaged(first, files) => (
                "has damaged files that are not repaired yet",
                format!("{}, such as {first}", counted(*files, "file")),
                "check its disk. The repair needs free space and a running member with an intact \
                 copy; if there is no copy, stop the node and run `sluicemq accept-loss`",
                Some("sluicectl scrub status"),
            ),
            NodeCondition::SnapshotDeclined(group, fitted_bytes) => (
                "cannot catch up, because a snapshot does not fit on its disk",
                format!(
                    "the messages of replica group {group} take more than the {} that it has room for",
                    bytes(*fitted_bytes)
                ),
                "enlarge its disk, or consume or purge the largest queues; it then catches up by \
                 itself. Until then, stop no other member of that group",
                Some("sluicectl disk"),
            ),
            NodeCondition::StoreLimit(usage) => (
                "is blocking publishers at storage.store_limit",
                self.node_limit_cause("persistent messages", usage),
                "consume or purge the largest queues, lower the retention of streams, or raise \
                 storage.store_limit",
                Some("sluicectl top --once --by bytes"),
            ),
            NodeCondition::TempLimit(usage) => (
                "is blocking publishers at storage.temp_limit",
                self.node_limit_cause("transient and parked messages on disk", usage),
                "consume or purge the largest queues, or raise storage.temp_limit",
                Some("sluicectl top --once --by bytes"),
            ),
            NodeCondition::AuthBackendFailing(failures) => (
                "is refusing the users of an authentication back end that fails",
                failures
                    .iter()
                    .map(|failure| format!("{}: {}", failure.backend, failure.error))
                    .collect::<Vec<_>>()
                    .join("; "),
                "restore the back end's server, or correct its settings; then try a login with \
                 `sluicectl auth test`",
                None,
            ),
            NodeCondition::CertificateExpiring {
                expires_at_ms,
                has_expired,
            } => {
                let at = iso8601(*expires_at_ms);
                let left = duration_ms(expires_at_ms.saturating_sub(to_wall_ms(self.now_ms)));
                let (state, cause) = if *has_expired {
                    (
                        "has an expired TLS certificate",
                        format!("it expired at {at}"),
                    )
                } else {
                    (
                        "has a TLS certificate that expires soon",
                        format!("it expires in {left}, at {at}"),
                    )
                };
                let next = "replace the certificate files, which the node reloads by itself";
                (state, cause, next, None)
            }
            NodeCondition::ReloadFailed {
                first_error,
                errors,
            } => (
                "failed to reload a changed file",
                match *errors {
                    1 => first_error.clone(),
                    _ => format!("{first_error} (and {})", counted(errors - 1, "more error")),
                },
                "correct the file; until then the previous settings stay in effect",
                None,
            ),
            NodeCondition::FilesSuperseded(files) => {
                let otherwise = match &files.accept_id {
                    Some(id) => format!(
                        "to apply this node's files instead, run `sluicectl policy accept {id}`"
                    ),
                    None => "to go back to earlier ones, restart a majority with them".to_owned(),
                };
                accept = format!("give all nodes the same files; {otherwise}");
                (
                    "does not have the files that are in effect in the cluster",
                    super::setting_checks::superseded_cause(files),
                    &*accept,
                    None,
                )
            }
            NodeCondition::FilesAwaitConsent(id, losses) => {
                accept = format!(
                    "correct the files, or consent with `accept_loss` in them or with `sluicectl policy accept {id}`"
                );
                (
                    "has not applied its policy files, because that would destroy stored messages",
                    losses.clone(),
                    &*accept,
                    None,
                )
            }
            NodeCondition::FilesDrift(differences) => (
                "has policy files from which the broker differs",
                differences.clone(),
                "change the files, or apply them again with SIGHUP, which keeps overrides; `sluicectl policy drift FILE` \
                 lists all differences",
                None,
            ),
            NodeCondition::SettingsDiffer(differences) => (
                "differs from other nodes in settings that they should share",
                super::setting_checks::cause(differences),
                "give all nodes the same values, and restart those that log that they need it",
                None,
            ),
            NodeCondition::RestartNeeded(keys) => (
                "has changed settings that take effect only after a restart",
                keys.join(", "),
                "restart it, in a cluster one node at a time, or undo the change and reload",
                None,
            ),
            NodeCondition::UnknownChartValues(keys) => (
                "was installed with values that the Helm chart does not know, and that have no effect",
                keys.join(", "),
                "correct or remove them; `helm show values` lists those of the chart",
                None,
            ),
            NodeCondition::Drained => (
                "is drained",
                "it is in maintenance mode, so it accepts no clients and leads no replica group"
                    .to_owned(),
                "when the maintenance is done, run `sluicectl revive` on that node",
                None,
            ),
            NodeCondition::DiskSaturated(rate) => (
                "has a saturated disk, which can slow publishers down",
                saturation::cause(self.is_monitor.then_some(*rate)),
                saturation::NEXT_STEP,
                None,
            ),
            NodeCondition::Slow(slowness) => (
                "is much slower than the other nodes, and avoids leading replica groups",
                super::slowness_check::cause(slowness),
                super::slowness_check::next_step(slowness),
                None,
            ),
            NodeCondition::ClockDiffers(ahead_ms) => (
                "has a wrong clock",
                super::slowness_check::clock_cause(*ahead_ms),
                "synchronise its clock, for example with NTP; meanwhile it uses the time of the other nodes",
                None,
            ),
        };
        Problem {
            object: ProblemObject {
                kind: "node".to_owned(),
                name: name.to_owned(),
                vhost: None,
                link: format!("#/nodes/{}", encoded(name)),
            },
            summary: format!("node {name} {state}"),
            cause,
            next: next.to_owned(),
            command: command.map(str::to_owned),
            ..Problem::default()
        }
    }

    fn node_limit_cause(&self, messages: &str, usage: &Usage) -> String {
        if self.is_monitor {
            format!("its {messages} use {}", used_of_limit(usage))
        } else {
            format!("its {messages} have reached the limit")
        }
    }

    fn vhost_problem(&self, vhost: &str, usage: &Usage) -> Problem {
        let used = used_of_limit(usage);
        Problem {
            object: vhost_object(vhost),
            summary: format!("vhost '{vhost}' is blocking publishers at max-disk"),
            cause: format!("its messages use {used} on node {}", self.node),
            next: "consume or purge its largest queues, lower the retention of its streams, or \
                   raise max-disk"
                .to_owned(),
            command: Some(vhost_command("sluicectl top --once --by bytes", vhost)),
            ..Problem::default()
        }
    }
}

pub(super) fn vhost_object(vhost: &str) -> ProblemObject {
    ProblemObject {
        kind: "vhost".to_owned(),
        name: vhost.to_owned(),
        vhost: None,
        link: format!("#/vhosts/{}", encoded(vhost)),
    }
}

fn used_of_limit(usage: &Usage) -> String {
    let used = bytes(usage.used_bytes);
    // A limit that was just removed counts as reached until the broker measures again.
    match usage.limit_bytes {
        Some(limit) => format!("{used} of {}", bytes(limit)),
        None => used,
    }
}

fn queue_subject(object: &ProblemObject) -> String {
    let vhost = object.vhost.as_deref().unwrap_or_default();
    format!("queue '{}' in vhost '{vhost}'", object.name)
}

/// Returns the summary of `publishers-blocked`.
pub(super) fn blocked_summary(queue: &ProblemObject, channels: u64) -> String {
    let subject = queue_subject(queue);
    match channels {
        0 => format!("{subject} is full and blocks new publishers"),
        _ => format!("{subject} is blocking {}", counted(channels, "publisher")),
    }
}

/// Returns the summary of `publishers-refused`.
pub(super) fn refused_summary(queue: &ProblemObject, messages: u64) -> String {
    let (subject, messages) = (queue_subject(queue), counted(messages, "message"));
    format!("{subject} is refusing publishes, {messages} so far")
}

/// Returns the summary of `delivery-limit-exceeded`.
fn over_limit_summary(queue: &ProblemObject, messages: u64) -> String {
    let (subject, messages) = (queue_subject(queue), counted(messages, "message"));
    format!("{subject} has dead-lettered {messages} at its delivery limit")
}

fn queue_problem(record: &QueueRecord, condition: &QueueCondition, is_monitor: bool) -> Problem {
    let (vhost, name) = (record.vhost.as_str(), record.name.as_str());
    let object = ProblemObject {
        kind: "queue".to_owned(),
        name: name.to_owned(),
        vhost: Some(vhost.to_owned()),
        link: format!("#/queues/{}/{}", encoded(vhost), encoded(name)),
    };
    let subject = queue_subject(&object);
    let (summary, cause, next, command) = match condition {
        QueueCondition::PublishersRefused {
            messages,
            cause,
            consumers,
        } => (
            refused_summary(&object, *messages),
            format!(
                "its publishers have waited for hold-timeout or have filled flow.park_disk; {}",
                block_cause(cause)
            ),
            unblocking_step(record.paused, cause, *consumers),
            "sluicectl queue why",
        ),
        QueueCondition::PublishersBlocked {
            channels,
            cause,
            messages,
            message_bytes,
            consumers,
        } => (
            blocked_summary(&object, *channels),
            format!(
                "{}; it has {} ({}) and {}",
                block_cause(cause),
                counted(messages, "message"),
                bytes(*message_bytes),
                counted(consumers, "consumer")
            ),
            unblocking_step(record.paused, cause, *consumers),
            "sluicectl queue why",
        ),
        QueueCondition::ConsumerStuck { first, stuck, .. } => (
            if first.may_hold_jobs {
                format!("{subject} has {} that may be stuck", counted(stuck, "consumer"))
            } else {
                format!("{subject} has {}", counted(stuck, "stuck consumer"))
            },
            format!(
                "consumer '{}' of client '{}' {}; it has {}",
                first.tag,
                first.client,
                describe_stuck(first.oldest_unacked_ms, first.ack_latency_ms),
                counted(first.unacked, "unacknowledged message")
            ),
            if first.may_hold_jobs { HOLDING_STEP } else { STUCK_NEXT_STEP }.to_owned(),
            "sluicectl queue why",
        ),
        QueueCondition::UnackedWithoutConsumer { client, unacked_ms } => (
            format!("{subject} has a delivery that is not being acknowledged"),
            format!(
                "client '{client}' took a message {} ago, with basic.get or with a consumer that \
                 is now cancelled",
                duration_ms(*unacked_ms)
            ),
            STUCK_NEXT_STEP.to_owned(),
            "sluicectl peek --unacked",
        ),
        QueueCondition::DeadLettersHeld { why, messages } => (
            format!(
                "{subject} cannot deliver {}",
                counted(messages, "dead letter")
            ),
            why.to_string(),
            dead_letter_step(record, *why),
            "sluicectl policy why",
        ),
        QueueCondition::DeliveriesFailing { report, now_ms } => (
            format!("{subject} has deliveries that keep failing"),
            failures::describe(report, record.settings.delivery_limit, *now_ms),
            failures::FAILING_NEXT_STEP.to_owned(),
            "sluicectl queue why",
        ),
        QueueCondition::MaxWaitExceeded { age_ms, limit_ms } => (
            format!("{subject} has a message that is overdue"),
            describe_overdue(*age_ms, *limit_ms),
            if record.paused { "resume the queue, or raise max-wait" } else { OVERDUE_STEP }.to_owned(),
            "sluicectl queue why",
        ),
        QueueCondition::PoisonLoop {
            consumer,
            client,
            entry,
            returns,
        } => (
            format!("{subject} keeps redelivering a message"),
            format!(
                "{} of client '{client}' requeued a message (entry {entry}) {returns} times \
                 within a minute",
                match consumer {
                    Some(tag) => format!("consumer '{tag}'"),
                    None => "a basic.get".to_owned(),
                }
            ),
            failures::FAILING_NEXT_STEP.to_owned(),
            "sluicectl peek",
        ),
        QueueCondition::DeadLettersWaiting { messages } => (
            format!("{subject} has {} waiting", counted(messages, "dead letter")),
            waiting_cause(record),
            REDRIVE_STEP.to_owned(),
            REDRIVE_PREVIEW,
        ),
        QueueCondition::DeliveryLimitExceeded { messages, targets } => (
            over_limit_summary(&object, *messages),
            "its consumers requeued them, timed out or disconnected on every delivery".to_owned(),
 format!("fix the cause that their x-death header names; then redrive them from {}, or discard them there", targets.as_deref().unwrap_or("its dead-letter queue")),
            "sluicectl queue why",
        ),
        QueueCondition::TooFewReplicas { replicas, wanted } => (
            format!("{subject} has {replicas} of {wanted} replicas"),
            format!(
                "a replica was removed, or a new one has not joined yet; the failure of {} would \
                 stop the queue",
                counted(replicas.div_ceil(2), "node")
            ),
            "start any node that is down, or add a replica with `sluicectl add_member`, which \
             also adds it to the other queues of its replica group"
                .to_owned(),
            "sluicectl show queue",
        ),
        QueueCondition::DeclarationRefused(found) => {
            let (cause, next) = super::queue_changes::describe(found, is_monitor);
            (format!("{subject} has refused {}", counted(found.count, "declaration")), cause, next, "sluicectl show queue")
        }
        QueueCondition::OverrideOverdue { policy } => (
            format!("{subject} keeps the policy '{policy}' beyond its end time"),
            "its end would destroy stored messages, or they cannot be counted now".to_owned(),
            "let consumers shrink the queue, and it ends by itself; or end it with `sluicectl queue end-override`".to_owned(),
            "sluicectl policy why",
        ),
QueueCondition::Growing { ready, added } => (
            format!("{subject} is growing and has no consumers"),
            format!("it has grown by {} to {ready}", counted(added, "message")),
            "start a consumer, move or purge the messages, or unbind the queue".to_owned(),
            "sluicectl queue why",
        ),
        QueueCondition::DiskPinned {
            dead_bytes,
            waits_for,
        } => (
            format!(
                "{subject} keeps {} of removed messages on disk",
                bytes(*dead_bytes)
            ),
            format!("its oldest message is waiting for {waits_for}"),
            "nothing if it is a delayed job, because the space is freed when it leaves; otherwise have \
             it acknowledged or rejected"
                .to_owned(),
            "sluicectl disk",
        ),
    };
    Problem {
        object,
        summary,
        cause,
        next,
        command: Some(queue_command(command, name, vhost)),
        count: match condition {
            QueueCondition::PublishersBlocked { channels, .. } => Some(*channels),
            QueueCondition::ConsumerStuck { stuck, .. } => Some(*stuck),
            QueueCondition::DeliveriesFailing { report, .. } => Some(report.messages),
            QueueCondition::PublishersRefused { messages, .. }
            | QueueCondition::DeliveryLimitExceeded { messages, .. }
            | QueueCondition::DeadLettersWaiting { messages } => Some(*messages),
            _ => None,
        },
        ..Problem::default()
    }
}

/// Returns the command that shows where a redrive would send a queue's dead letters.
pub(crate) fn redrive_command(record: &QueueRecord) -> String {
    queue_command(REDRIVE_PREVIEW, record.name.as_str(), record.vhost.as_str())
}

fn waiting_cause(record: &QueueRecord) -> String {
    let cause = "they exceeded a delivery limit, their dead letters reached no other queue, or they \
                 were published without confirms and could not enter their queue";
    let cause = format!("{cause}; those that no route took give way when space is short");
    match record.settings.message_ttl_ms {
        Some(age_ms) => format!("{cause}, and all are dropped after {}", duration_ms(age_ms)),
        None => cause,
    }
}

fn block_cause(cause: &BlockCause) -> String {
    match cause {
        BlockCause::Capacity(limits) => capacity_cause(limits),
        BlockCause::Memory => "it has reached its memory limit or its share of memory".to_owned(),
        BlockCause::DeadLetters(block) => dead_letter_block(*block).0.to_owned(),
        BlockCause::Disk(DiskLimit::Vhost) => "its vhost has reached max-disk".to_owned(),
        BlockCause::Disk(limit) => format!("a node that stores it has reached {limit}"),
        BlockCause::Other(logged) => format!("flow control gives the cause '{logged}'"),
    }
}

/// Returns why dead letters block the publishers of a queue, and the next step.
pub(crate) fn dead_letter_block(block: DeadLetterBlock) -> (&'static str, &'static str) {
    match block {
        DeadLetterBlock::Targets => (
            "too many of its dead letters wait for their targets",
            "make its dead-letter exchange route to queues that have room, or purge the queue",
        ),
        DeadLetterBlock::DefaultQueue => (
            "the default dead-letter queue has no room for its messages",
            FULL_DEFAULT_QUEUE_STEP,
        ),
    }
}

/// Describes the capacity that a queue has reached.
pub(crate) fn capacity_cause(limits: &CapacityLimits) -> String {
    let (mut capacities, mut resumes) = (Vec::new(), Vec::new());
    if limits.capacity_messages() != u64::MAX {
        capacities.push(counted(limits.capacity_messages(), "message"));
        resumes.push(counted(limits.resume_messages(), "message"));
    }
    if limits.capacity_bytes() != u64::MAX {
        capacities.push(bytes(limits.capacity_bytes()));
        resumes.push(bytes(limits.resume_bytes()));
    }
    format!(
        "it has reached its capacity of {}, and resumes at {}",
        capacities.join(" or "),
        resumes.join(" and ")
    )
}

/// The publisher's node does not know whether the consumers are slow or stuck, so this never
/// suggests more of them.
fn unblocking_step(is_paused: bool, cause: &BlockCause, consumers: u64) -> String {
    let drain = match consumers {
        _ if is_paused => "resume the queue",
        0 => "start a consumer",
        _ => "check that its consumers acknowledge and keep up",
    };
    let limit = match cause {
        BlockCause::Capacity(_) => "the capacity",
        BlockCause::Memory => "memory-limit or max-memory",
        BlockCause::DeadLetters(block) => return dead_letter_block(*block).1.to_owned(),
        BlockCause::Disk(limit) => return disk_limit_step(*limit),
        BlockCause::Other(_) => "the limit",
    };
    format!("{drain}, raise {limit}, or purge the queue")
}

/// Returns the next step for a queue that cannot deliver its dead letters.
pub(crate) fn dead_letter_step(record: &QueueRecord, why: DeadLetterFailure) -> String {
    let exchange = record.settings.dead_letter_exchange.as_ref();
    let exchange = exchange.map_or("", |name| name.as_str());
    match why {
        DeadLetterFailure::ExchangeMissing => {
            format!("declare exchange '{exchange}' and bind a queue to it")
        }
        DeadLetterFailure::NoRoute => match (exchange, &record.settings.dead_letter_routing_key) {
            ("", Some(key)) => format!("declare queue '{key}'"),
            ("", None) => "declare the queue that their routing key names".to_owned(),
            (_, Some(key)) => {
                format!("bind a queue to exchange '{exchange}' with routing key '{key}'")
            }
            (_, None) => format!("bind a queue to exchange '{exchange}' with their routing key"),
        },
        DeadLetterFailure::Refused => REFUSED_STEP.to_owned(),
        DeadLetterFailure::Unreadable => UNREADABLE_STEP.to_owned(),
        DeadLetterFailure::DefaultQueueFull => FULL_DEFAULT_QUEUE_STEP.to_owned(),
        DeadLetterFailure::DiskAlarm => {
            "free disk space, for example by consuming from their target queues".to_owned()
        }
    }
}
