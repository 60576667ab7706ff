//! The arguments, parameters and policies that a [`Pipeline`] stands for.

use std::time::Duration;

use amqp::{Table, Value};
use broker_core::metadata::ParameterAuthor;
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::{MetadataChange, VhostName};

use super::{Entrance, Hop, Pipeline, REMOTE_NODE, Setting, Site, Stage, StageKind};
use crate::environment::network::address_of;
use crate::queues::{DEFAULT_DELIVERY_LIMIT, DELAY, GROUP_HEADER, LENGTH_LIMIT, Queue};

/// The password of `guest` on the other broker.
pub(crate) const LINK_PASSWORD: &str = "guest";
/// How long a stage with [`Setting::Expires`] may be unused.
pub(crate) const EXPIRES: Duration = Duration::from_secs(10);
pub(crate) const HOLD_TIMEOUT: Duration = Duration::from_millis(700);
const HOLD_TIMEOUT_MS: i64 = HOLD_TIMEOUT.as_millis() as i64;
/// Consumers sometimes take longer than this.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(1);
const CONSUMER_TIMEOUT_MS: i64 = CONSUMER_TIMEOUT.as_millis() as i64;

impl Stage {
    /// Returns the exchange and the routing key by which messages enter it.
    pub(crate) fn route(&self, queue: Queue) -> (String, &'static str) {
        match self.entrance {
            Entrance::DefaultExchange => (String::new(), queue.name()),
            Entrance::OriginalKey => (format!("into-{}", queue.name()), Queue::Stage(0).name()),
            _ => (format!("into-{}", queue.name()), queue.name()),
        }
    }

    pub(crate) fn delivery_limit(&self) -> u32 {
        if self.has(Setting::LowDeliveryLimit) {
            self.low_delivery_limit() as u32
        } else {
            DEFAULT_DELIVERY_LIMIT
        }
    }

    /// A link to another broker needs a few returns, for a timeout or a crash while it is not held back.
    fn low_delivery_limit(&self) -> i64 {
        if self.site == Site::Remote && self.hop.is_some() {
            6
        } else {
            1
        }
    }

    /// Returns whether its shovel asks for the queue's consumer timeout. That stands for a RabbitMQ
    /// which applies the timeout to a link, and closes or cancels.
    pub(crate) fn has_link_timeout(&self) -> bool {
        (self.site, self.hop) == (Site::Remote, Some(Hop::Shovel))
            && self.has_consumer_timeout()
            && !self.has(Setting::TimeoutReturn)
    }

    /// Returns the arguments of [`Queue::Sibling`].
    pub(crate) fn sibling_arguments(&self) -> Table {
        if self.entrance == Entrance::RejectingSibling {
            Queue::MaxLength.arguments()
        } else {
            Queue::Capacity.arguments()
        }
    }
}

impl Pipeline {
    pub(crate) fn arguments(&self, queue: Queue, stage: &Stage) -> Table {
        let mut table = Table::default();
        let delay_ms = Value::I64(DELAY.as_millis() as i64);
        let kind = match stage.kind {
            StageKind::Classic => "classic",
            StageKind::Stream => "stream",
            _ => "quorum",
        };
        table.push("x-queue-type", kind);
        // The other broker stands for RabbitMQ 4.2, against whose counting links must protect their messages.
        if (stage.kind, stage.site) == (StageKind::Quorum, Site::Remote) {
            table.push("x-delivery-limit-counts", "returns");
            table.push("x-isolate-poison-messages", Value::Bool(false));
        }
        if let Some((next, target)) = self.after(queue)
            && stage.hop.is_some_and(Hop::dead_letters)
        {
            let (exchange, key) = target.route(next);
            table.push("x-dead-letter-exchange", exchange.as_str());
            if target.entrance != Entrance::OriginalKey {
                table.push("x-dead-letter-routing-key", key);
            }
            if !stage.has(Setting::AtMostOnce) {
                table.push("x-dead-letter-strategy", "at-least-once");
            }
        }
        if stage.hop == Some(Hop::Expiry) {
            table.push("x-message-ttl", delay_ms.clone());
        }
        for setting in &stage.settings {
            let length = Value::I64(LENGTH_LIMIT as i64);
            let overflow = |mode: &str| {
                [
                    ("x-max-length", length.clone()),
                    ("x-overflow", mode.into()),
                ]
            };
            let timeout = |action: &str| {
                let ms = Value::I64(CONSUMER_TIMEOUT_MS);
                [
                    ("x-consumer-timeout", ms),
                    ("x-consumer-timeout-action", action.into()),
                ]
            };
            let arguments: &[(&str, Value)] = match setting {
                Setting::Capacity => &[("x-capacity-messages", length.clone())],
                Setting::FlowControl => &overflow("flow-control"),
                Setting::FlowToDisk => &overflow("flow-to-disk"),
                Setting::RejectPublish => &overflow("reject-publish"),
                Setting::RejectPublishDlx => &overflow("reject-publish-dlx"),
                Setting::DropHead => &overflow("drop-head"),
                Setting::ShortHoldTimeout => &[("x-hold-timeout", Value::I64(HOLD_TIMEOUT_MS))],
                Setting::MessageTtl => &[("x-message-ttl", delay_ms.clone())],
                Setting::Priorities if stage.kind == StageKind::Classic => {
                    &[("x-max-priority", Value::I64(5))]
                }
                Setting::DelayedRetry => &[
                    ("x-delayed-retry-type", "all".into()),
                    ("x-delayed-retry-min", delay_ms.clone()),
                ],
                Setting::LowDeliveryLimit => {
                    &[("x-delivery-limit", Value::I64(stage.low_delivery_limit()))]
                }
                Setting::TimeoutClose => &timeout("close"),
                Setting::TimeoutCancel => &timeout("cancel"),
                Setting::TimeoutReturn => &timeout("return"),
                Setting::SingleActive => &[("x-single-active-consumer", Value::Bool(true))],
                Setting::MoreReplicas => {
                    let replicas = Value::I64(self.replicas_max as i64);
                    &[("x-quorum-initial-group-size", replicas)]
                }
                Setting::Deduplication => &[
                    ("x-message-deduplication", Value::Bool(true)),
                    ("x-deduplication-property", "message_id".into()),
                ],
                Setting::Groups => &[
                    ("x-group-header", GROUP_HEADER.into()),
                    ("x-group-max-unacked", Value::I64(0)),
                ],
                Setting::DeliveryRate => &[("x-delivery-rate", Value::I64(50))],
                Setting::Expires => &[("x-expires", Value::I64(EXPIRES.as_millis() as i64))],
                // A quorum queue always has priorities.
                Setting::Priorities
                | Setting::Scheduled
                | Setting::AtMostOnce
                | Setting::KeepRoute
                | Setting::OtherProduct
                | Setting::StartAtNext => &[],
            };
            for (key, value) in arguments {
                table.push(*key, value.clone());
            }
        }
        table
    }

    /// Returns the changes that pause or resume all links.
    pub(crate) fn link_pauses(&self, paused: bool) -> Vec<MetadataChange> {
        let changes = self.link_changes(1).into_iter();
        let pause = |change| match change {
            MetadataChange::SetParameter {
                component,
                vhost,
                name,
                ..
            } => Some(MetadataChange::SetParameterPaused {
                component,
                vhost,
                name,
                paused,
                cause: None,
            }),
            _ => None,
        };
        changes.filter_map(pause).collect()
    }

    /// Returns the changes that define the links. `prefetch` is that of all links.
    pub(crate) fn link_changes(&self, prefetch: i64) -> Vec<MetadataChange> {
        let mut changes = Vec::new();
        for ((from, source), (to, target)) in self.stages().zip(self.stages().skip(1)) {
            let name = link_name(from);
            let parameter = |component: &str, site: Site, mut keys: Vec<(&str, PolicyValue)>| {
                keys.push(("reconnect-delay", 1.into()));
                MetadataChange::SetParameter {
                    component: component.into(),
                    vhost: VhostName::new(site.vhost()),
                    name: name.as_str().into(),
                    value: map_of(keys),
                    author: ParameterAuthor::Operator,
                    hides_passwords: false,
                    pauses: false,
                }
            };
            let (source_exchange, target_exchange) = (source.route(from).0, target.route(to).0);
            let counts_requeues = source.has_low_remote_limit() || !source.has(Setting::Priorities);
            let uri = |site| uri(site, counts_requeues);
            let mut keys = vec![
                ("uri", uri(source.site)),
                ("prefetch-count", prefetch.into()),
            ];
            let limit = || PolicyValue::from(source.low_delivery_limit());
            let stated_limit = source.has_low_remote_limit().then(limit);
            let federated = match source.hop {
                Some(Hop::Shovel) => {
                    let mut keys = vec![
                        ("src-uri", uri(source.site)),
                        match source.kind {
                            StageKind::Exchange => {
                                ("src-exchange", source_exchange.as_str().into())
                            }
                            _ => ("src-queue", from.name().into()),
                        },
                        ("src-predeclared", true.into()),
                        ("src-prefetch-count", prefetch.into()),
                        ("dest-uri", uri(target.site)),
                        ("dest-predeclared", true.into()),
                        ("dest-keep-route", source.has(Setting::KeepRoute).into()),
                    ];
                    keys.push(match target.entrance {
                        Entrance::DefaultExchange => ("dest-queue", to.name().into()),
                        _ => ("dest-exchange", target_exchange.as_str().into()),
                    });
                    keys.extend(stated_limit.map(|limit| ("src-delivery-limit", limit)));
                    if source.kind == StageKind::Stream && !source.has(Setting::StartAtNext) {
                        let arguments = map_of([("x-stream-offset", "first".into())]);
                        keys.push(("src-consumer-args", arguments));
                    }
                    if source.has_link_timeout() {
                        let arguments =
                            map_of([("x-consumer-timeout", CONSUMER_TIMEOUT_MS.into())]);
                        keys.push(("src-consumer-args", arguments));
                    }
                    changes.push(parameter("shovel", Site::East, keys));
                    continue;
                }
                Some(Hop::FederatedQueue) => {
                    keys.push(("queue", from.name().into()));
                    keys.extend(stated_limit.map(|limit| ("delivery-limit", limit)));
                    to.name()
                }
                Some(Hop::FederatedExchange) => {
                    keys.push(("exchange", source_exchange.as_str().into()));
                    keys.push(("queue-type", self.buffer_type.into()));
                    &target_exchange
                }
                _ => continue,
            };
            changes.push(parameter("federation-upstream", target.site, keys));
            let definition = map_of([("federation-upstream", name.as_str().into())]);
            changes.push(MetadataChange::SetPolicy {
                vhost: VhostName::new(target.site.vhost()),
                scope: PolicyScope::User,
                policy: PolicyForm {
                    name: name.as_str().into(),
                    pattern: Some(PolicyValue::text(format!("^{federated}$"))),
                    apply_to: None,
                    definition: Some(definition),
                    priority: None,
                    ..PolicyForm::default()
                },
            });
        }
        changes
    }
}

/// Returns the name of the shovel or the upstream that takes the messages of this stage.
pub(crate) fn link_name(source: Queue) -> String {
    format!("from-{}", source.name())
}

/// With `counts_requeues`, the other broker counts a link's requeues, as RabbitMQ does.
fn uri(site: Site, counts_requeues: bool) -> PolicyValue {
    let host = match site {
        Site::Remote => format!("guest:{LINK_PASSWORD}@{}", address_of(REMOTE_NODE)),
        _ => String::new(),
    };
    let vhost = site.vhost();
    PolicyValue::text(format!(
        "amqp://{host}/{vhost}?count_requeues={counts_requeues}"
    ))
}

pub(crate) fn map_of<'a>(entries: impl IntoIterator<Item = (&'a str, PolicyValue)>) -> PolicyValue {
    let entries = entries.into_iter().map(|(key, value)| (key.into(), value));
    PolicyValue::Map(entries.collect())
}
