//! Reads and validates the parameter of a shovel.

use std::time::Duration;

use amqp::Table;
use broker::DeclareQueue;
use broker_core::link_keys;
use broker_core::policy_value::PolicyValue;
use broker_core::{QueueName, VhostName};

use super::properties::PropertyOverrides;
use crate::delivery_limit::DeliveryLimit;
use crate::error::LinkError;
use crate::forward::AckMode;
use crate::parameter::{InvalidParameter, ParameterReader};
use crate::secret::Secret;
use crate::uri::LinkUri;

/// The vhost of a URI without a path.
pub(super) const DEFAULT_VHOST: &str = "/";

const PREFETCH_DEFAULT: u16 = 1_000;
const RECONNECT_DELAY_DEFAULT: Duration = Duration::from_secs(5);
// rabbitmq: a shorter `src-delete-after-duration` is raised to this
const LIFETIME_MIN: Duration = Duration::from_secs(60);

const AMQP_091: &str = "amqp091";
const AMQP_10: &str = "amqp10";
const LOCAL: &str = "local";

/// Keys that are stored for RabbitMQ's tools or for `amqp10` shovels, which do not run.
const STORED_KEYS: [&str; 5] = [
    "internal",
    "internal_owner",
    "dest-application-properties",
    "dest-message-annotations",
    "dest-properties",
];

#[derive(Debug, PartialEq)]
pub(super) struct Definition {
    pub(super) source: End,
    pub(super) destination: End,
    pub(super) ack_mode: AckMode,
    pub(super) prefetch: u16,
    pub(super) delivery_limit: DeliveryLimit,
    /// Zero means that the shovel does not reconnect.
    pub(super) reconnect_delay: Duration,
    /// Empty lets the source choose.
    pub(super) consumer_name: String,
    pub(super) consumer_arguments: Table,
    /// Whether it stays listed with its counts, instead of deleting itself.
    pub(super) is_kept_when_finished: bool,
    pub(super) delete_after: DeleteAfter,
    pub(super) lifetime: Option<Duration>,
    pub(super) mandatory: Option<bool>,
    pub(super) properties: PropertyOverrides,
    pub(super) adds_forward_headers: bool,
    pub(super) adds_timestamp_header: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DeleteAfter {
    #[default]
    Never,
    QueueLength,
    Count(u64),
}

/// The source or the destination.
#[derive(Debug, PartialEq)]
pub(super) struct End {
    /// `src` or `dest`, with which its keys start.
    pub(super) side: &'static str,
    pub(super) protocol: &'static str,
    /// Empty if the URI is a secret.
    pub(super) uris: Vec<LinkUri>,
    secret_uri: Option<Secret>,
    secret_password: Option<Secret>,
    pub(super) queue: Option<String>,
    pub(super) queue_arguments: Table,
    pub(super) exchange: Option<String>,
    pub(super) exchange_key: Option<String>,
    is_predeclared: bool,
    /// Whether messages enter its queue with their own exchange and routing key.
    pub(super) keeps_route: bool,
}

impl Definition {
    /// Only a shovel from the configuration may refer to secrets, and it may not delete itself.
    pub(super) fn read(
        name: &str,
        value: &PolicyValue,
        is_from_file: bool,
    ) -> Result<Self, InvalidParameter> {
        let mut reader = ParameterReader::new(name, value);
        let keys = &mut reader;
        let count = |keys: &mut ParameterReader<'_>, key: &str| keys.integer(key, u16::MAX);
        let flag = |keys: &mut ParameterReader<'_>, key: &str| keys.boolean(key);
        let definition = Self {
            source: End::read(keys, "src", is_from_file),
            destination: End::read(keys, "dest", is_from_file),
            ack_mode: keys.ack_mode().unwrap_or_default(),
            prefetch: renamed(keys, "src", "prefetch-count", count).unwrap_or(PREFETCH_DEFAULT),
            delivery_limit: keys
                .read(
                    "src-delivery-limit",
                    "a whole number",
                    PolicyValue::as_integer,
                )
                .map_or(DeliveryLimit::Unknown, DeliveryLimit::of),
            reconnect_delay: keys
                .seconds("reconnect-delay")
                .unwrap_or(RECONNECT_DELAY_DEFAULT),
            consumer_name: keys.name("src-consumer-name").unwrap_or_default(),
            consumer_arguments: keys.table("src-consumer-args").unwrap_or_default(),
            is_kept_when_finished: keys.boolean("keep-when-finished") == Some(true),
            delete_after: renamed(keys, "src", "delete-after", delete_after).unwrap_or_default(),
            lifetime: keys
                .seconds("src-delete-after-duration")
                .map(|span| span.max(LIFETIME_MIN)),
            mandatory: keys.boolean("dest-mandatory"),
            properties: renamed(keys, "dest", "publish-properties", PropertyOverrides::read)
                .unwrap_or_default(),
            adds_forward_headers: renamed(keys, "dest", "add-forward-headers", flag) == Some(true),
            adds_timestamp_header: renamed(keys, "dest", "add-timestamp-header", flag)
                == Some(true),
        };
        for key in STORED_KEYS {
            keys.value(key);
        }
        let has_source = keys.has("src-queue") || keys.has("src-exchange");
        if !has_source && definition.source.protocol != AMQP_10 {
            keys.add_error("Must specify 'src-exchange' or 'src-queue'");
        }
        let is_counted = matches!(definition.delete_after, DeleteAfter::Count(_));
        if is_counted && definition.ack_mode == AckMode::NoAck {
            keys.add_error("Cannot specify 'no-ack' and numerical 'delete-after'");
        }
        let ends = definition.delete_after != DeleteAfter::Never || definition.lifetime.is_some();
        if is_from_file && ends {
            keys.add_error("a shovel in the configuration cannot have 'src-delete-after'");
        }
        if definition.is_kept_when_finished && !ends {
            keys.add_error("'keep-when-finished' needs 'src-delete-after'");
        }
        let is_protected =
            definition.source.queue.is_some() && definition.ack_mode == AckMode::OnConfirm;
        if definition.delivery_limit != DeliveryLimit::Unknown && !is_protected {
            keys.add_error("'src-delivery-limit' needs 'src-queue' and the ack-mode 'on-confirm'");
        }
        debug_assert!(!is_from_file || reader.knows_exactly(link_keys::SHOVEL_KEYS));
        reader.finish().map(|()| definition)
    }

    pub(super) fn ends(&self) -> [&End; 2] {
        [&self.source, &self.destination]
    }

    /// Returns whether it drops and counts the messages that nobody subscribes to. A destination
    /// queue that is missing is an error, so its messages are kept.
    pub(super) fn drops_unroutable(&self) -> bool {
        self.mandatory.is_none() && self.source.queue.is_none() && self.destination.queue.is_none()
    }

    pub(super) fn is_supported(&self) -> bool {
        self.ends().iter().all(|end| end.protocol != AMQP_10)
    }

    /// Returns the vhosts of this broker that it connects to without a login.
    pub(super) fn local_vhosts(&self) -> impl Iterator<Item = VhostName> {
        self.ends().into_iter().flat_map(|end| end.local_vhosts())
    }
}

/// Reads a key that older releases of RabbitMQ spelled without its side.
fn renamed<T>(
    keys: &mut ParameterReader<'_>,
    side: &str,
    old_key: &str,
    read: impl Fn(&mut ParameterReader<'_>, &str) -> Option<T>,
) -> Option<T> {
    let old = read(keys, old_key);
    read(keys, &format!("{side}-{old_key}")).or(old)
}

fn delete_after(keys: &mut ParameterReader<'_>, key: &str) -> Option<DeleteAfter> {
    let expected = "a number greater than or equal to 0, \"never\" or \"queue-length\"";
    keys.read(key, expected, |value| match value.as_text() {
        Some("never") => Some(DeleteAfter::Never),
        Some("queue-length") => Some(DeleteAfter::QueueLength),
        _ => Some(DeleteAfter::Count(value.as_integer()?.try_into().ok()?)),
    })
}

impl End {
    fn read(keys: &mut ParameterReader<'_>, side: &'static str, is_from_file: bool) -> Self {
        let key = |name: &str| format!("{side}-{name}");
        let protocol = keys.one_of(&key("protocol"), &[AMQP_091, AMQP_10, LOCAL]);
        let mut secret = |name: &str| {
            if is_from_file {
                Secret::read(keys, &key(name))
            } else {
                None
            }
        };
        let (secret_uri, secret_password) = (secret("uri"), secret("password"));
        let mut end = Self {
            side,
            protocol: protocol.unwrap_or(AMQP_091),
            uris: keys.uris(&key("uri")).unwrap_or_default(),
            secret_uri,
            secret_password,
            queue: keys.name(&key("queue")),
            queue_arguments: keys.table(&key("queue-args")).unwrap_or_default(),
            exchange: keys.name(&key("exchange")),
            exchange_key: keys.name(&key("exchange-key")),
            is_predeclared: keys.boolean(&key("predeclared")) == Some(true),
            keeps_route: side == "dest" && keys.boolean("dest-keep-route") == Some(true),
        };
        keys.text(&key("address"));
        end.check(keys);
        if end.protocol == LOCAL {
            end.uris.iter_mut().for_each(LinkUri::make_local);
        }
        if end.keeps_route && (end.queue.is_none() || !end.uris.iter().all(LinkUri::is_local)) {
            keys.add_error("'dest-keep-route' needs 'dest-queue' and a 'dest-uri' without a host");
        }
        end
    }

    fn check(&self, keys: &mut ParameterReader<'_>) {
        let side = self.side;
        let uri_key = format!("{side}-uri");
        if self.secret_uri.is_none() {
            keys.require(&uri_key);
        } else if keys.has(&uri_key) {
            keys.add_error(format!(
                "Cannot specify '{uri_key}' and a file or variable for it"
            ));
        }
        if self.protocol == AMQP_10 {
            keys.require(&format!("{side}-address"));
        }
        if self.queue.is_some() && self.exchange.is_some() {
            keys.add_error(format!(
                "Cannot specify '{side}-exchange' and '{side}-queue'"
            ));
        }
        if self.queue.as_deref() == Some("") {
            keys.add_error(format!("{side}-queue should not be empty"));
        }
    }

    /// Returns the queue, exchange and routing key, each with its key without the side.
    pub(super) fn names(&self) -> [(&'static str, Option<&str>); 3] {
        [
            ("queue", self.queue.as_deref()),
            ("exchange", self.exchange.as_deref()),
            ("exchange-key", self.exchange_key.as_deref()),
        ]
    }

    pub(super) fn local_vhosts(&self) -> impl Iterator<Item = VhostName> {
        let local = self.uris.iter().filter(|uri| uri.is_local());
        local.map(|uri| uri.vhost(DEFAULT_VHOST))
    }

    /// Returns whether both may connect to the same vhost of the same broker.
    pub(super) fn shares_address_with(&self, other: &Self) -> bool {
        let address = |uri: &LinkUri| {
            let host = (!uri.is_local()).then(|| uri.to_string());
            (host, uri.vhost(DEFAULT_VHOST))
        };
        let is_other = |own: &LinkUri| other.uris.iter().any(|uri| address(uri) == address(own));
        self.uris.iter().any(is_other)
            || (self.secret_uri.is_some() && self.secret_uri == other.secret_uri)
    }

    /// Returns the queue that messages enter without being routed, if there is one.
    pub(super) fn only_queue(&self) -> Option<&str> {
        self.queue.as_deref().filter(|_| self.keeps_route)
    }

    /// Returns how to declare its queue, if it names one.
    pub(super) fn declaration(&self) -> Option<DeclareQueue> {
        Some(DeclareQueue {
            queue: QueueName::new(self.queue.as_ref()?),
            passive: self.is_predeclared,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: self.queue_arguments.clone(),
        })
    }

    /// Returns the URIs with the current values of their secrets.
    pub(super) async fn resolve_uris(&self) -> Result<Vec<LinkUri>, LinkError> {
        let (uri, password) = (self.secret_uri.as_ref(), self.secret_password.as_ref());
        let mut uris = crate::secret::resolve_uris(&self.uris, uri, password).await?;
        if self.protocol == LOCAL {
            uris.iter_mut().for_each(LinkUri::make_local);
        }
        Ok(uris)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Reads a valid shovel with these changes. `null` removes a key.
    fn read(changes: &Value, is_from_file: bool) -> Result<Definition, InvalidParameter> {
        let mut value = json!({
            "src-uri": "amqp://u:secret@h", "src-queue": "a",
            "dest-uri": "amqp://", "dest-queue": "b",
        });
        let entries = value.as_object_mut().unwrap();
        entries.extend(changes.as_object().unwrap().clone());
        entries.retain(|_, value| !value.is_null());
        Definition::read("s", &serde_json::from_value(value).unwrap(), is_from_file)
    }

    #[test]
    fn validation_errors_have_rabbitmqs_texts_and_no_password() {
        for (changes, text) in [
            (json!({"src-uri": null}), r#"Key "src-uri" not found in s"#),
            (json!({"src-queue": null}), "Must specify 'src-exchange' or"),
            (
                json!({"dest-exchange": "x"}),
                "Cannot specify 'dest-exchange'",
            ),
            (
                json!({"dest-uri": "amqp://u:secret@h/a/b"}),
                "not a valid URI",
            ),
            (
                json!({"src-url": "amqp://u:secret@h"}),
                "Unrecognised terms",
            ),
            (
                json!({"foo": 1}),
                r#"Unrecognised terms [{<<"foo">>,1}] in s"#,
            ),
            (json!({"src-password-file": "/f"}), "Unrecognised terms"),
            (
                json!({"dest-uri": ["amqp://u:secret@h", 1]}),
                "dest-uri should be",
            ),
            (
                json!({"prefetch-count": "1"}),
                r#"a number, actually was <<"1">>"#,
            ),
            (json!({"src-prefetch-count": 65536}), "from 0 to 65535"),
            (json!({"reconnect-delay": -1}), "reconnect-delay should be"),
            (json!({"src-queue": "q".repeat(256)}), "at most 255 bytes"),
            (
                json!({"delete-after": 1, "ack-mode": "no-ack"}),
                "numerical",
            ),
            (
                json!({"src-protocol": "amqp10"}),
                r#"Key "src-address" not"#,
            ),
            (
                json!({"publish-properties": {"headers": {}}}),
                "Unrecognised",
            ),
        ] {
            let reason = read(&changes, false).unwrap_err().to_string();
            assert!(reason.starts_with("Validation failed\n\n"), "{reason}");
            assert!(
                reason.contains(text) && !reason.contains("secret"),
                "{reason}"
            );
        }
    }

    #[test]
    fn only_a_queue_of_this_broker_can_keep_the_route() {
        let definition = read(&json!({"dest-keep-route": true}), false).unwrap();
        assert_eq!(definition.ends().map(End::only_queue), [None, Some("b")]);
        for changes in [
            json!({"dest-keep-route": true, "dest-uri": "amqp://h"}),
            json!({"dest-keep-route": true, "dest-queue": null}),
            json!({"src-keep-route": true}),
        ] {
            assert!(read(&changes, false).is_err(), "{changes}");
        }
    }

    #[test]
    fn only_a_shovel_that_finishes_can_be_kept() {
        assert!(read(&json!({"keep-when-finished": true}), false).is_err());
        let changes = json!({"keep-when-finished": true, "src-delete-after": 1});
        assert!(read(&changes, false).unwrap().is_kept_when_finished);
    }

    #[test]
    fn a_delivery_limit_is_refused_where_it_has_no_effect() {
        let definition = read(&json!({"src-delivery-limit": 2}), false).unwrap();
        assert_eq!(definition.delivery_limit, DeliveryLimit::Stated(2));
        for changes in [
            json!({"src-delivery-limit": "2"}),
            json!({"src-delivery-limit": 2, "ack-mode": "on-publish"}),
            json!({"src-delivery-limit": 2, "src-queue": null, "src-exchange": "x"}),
        ] {
            assert!(read(&changes, false).is_err(), "{changes}");
        }
    }

    #[test]
    fn a_new_key_wins_over_its_old_name() {
        let changes = json!({"prefetch-count": 1, "src-prefetch-count": 2, "delete-after": 3});
        let definition = read(&changes, false).unwrap();
        assert_eq!(definition.prefetch, 2);
        assert_eq!(definition.delete_after, DeleteAfter::Count(3));
    }

    #[test]
    fn the_protocol_local_ignores_the_host() {
        let definition = read(&json!({"src-protocol": "local"}), false).unwrap();
        assert_eq!(definition.local_vhosts().count(), 2);
    }

    #[test]
    fn the_configuration_may_refer_to_secrets() {
        assert!(read(&json!({"src-uri": null, "src-uri-env": "URI"}), true).is_ok());
        assert!(read(&json!({"src-uri-env": "URI"}), true).is_err());
        assert!(read(&json!({"src-delete-after": 1}), true).is_err());
    }
}
