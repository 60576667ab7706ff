//! The parameters `federation-upstream` and `federation-upstream-set`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::federation::UpstreamSelector;
use broker_core::link_keys;
use broker_core::metadata::{NodeId, Parameter, ParameterAuthor, PermissionRecord, Vhost};
use broker_core::parameter_error::ParameterError;
use broker_core::pattern::Pattern;
use broker_core::policy_value::PolicyValue;
use broker_core::{Metadata, VhostName};

use crate::access::{check_local_access, is_administrator};
use crate::delivery_limit::DeliveryLimit;
use crate::error::LinkError;
use crate::forward::AckMode;
use crate::parameter::{InvalidParameter, ParameterReader};
use crate::secret::Secret;
use crate::uri::{LinkUri, may_be_remote};

/// The component of upstreams.
pub(crate) const COMPONENT: &str = "federation-upstream";
/// The component of sets of upstreams.
pub(crate) const SET_COMPONENT: &str = "federation-upstream-set";

/// The set that has every upstream of its vhost.
const ALL: &str = "all";
const SET_MEMBERS_MAX: usize = 1_000;
/// Ten years, the longest time that a queue argument may have.
const MILLISECONDS_MAX: i64 = 315_360_000_000;

/// The settings of the links to one upstream.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Upstream {
    /// Empty if the URI is a secret.
    pub(super) uris: Vec<LinkUri>,
    secret_uri: Option<Secret>,
    secret_password: Option<Secret>,
    pub(super) author: ParameterAuthor,
    /// The author's permissions, if the upstream is a vhost of this broker. A consumer is checked
    /// only when it starts, so a change of these must restart the links.
    permissions: Vec<Option<PermissionRecord>>,
    /// This too is checked only when a link connects.
    is_of_administrator: bool,
    pub(super) prefetch_count: u16,
    /// The delivery limits of the upstream's queues by name, and that of all others.
    delivery_limits: BTreeMap<Box<str>, DeliveryLimit>,
    delivery_limit: DeliveryLimit,
    pub(super) ack_mode: AckMode,
    pub(super) reconnect_delay: Duration,
    pub(super) trusts_user_id: bool,
    /// Whether the messages of a queue arrive unchanged, with their exchange and routing key.
    pub(super) keeps_route: bool,
    /// The names on the upstream, if they differ from the local ones.
    pub(super) queue: Option<String>,
    pub(super) exchange: Option<String>,
    pub(super) consumer_tag: Option<String>,
    pub(super) max_hops: i16,
    /// The arguments of an exchange's buffer.
    pub(super) expires_ms: Option<i64>,
    pub(super) message_ttl_ms: Option<i64>,
    pub(super) queue_type: &'static str,
    /// Whether the buffer is deleted when its link is no longer defined.
    pub(super) cleans_up: bool,
    pub(super) binds_nowait: bool,
    pub(super) uses_single_channel: bool,
    /// Whether its links are paused, which only a restore does.
    pub(super) is_paused: bool,
}

/// An upstream that a policy selects.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub(super) name: Arc<str>,
    /// Its settings, or why they are invalid. Release 0.1.0 stored parameters without checking them.
    pub(super) upstream: Result<Arc<Upstream>, String>,
}

impl Upstream {
    fn with_defaults(author: &ParameterAuthor) -> Self {
        Self {
            uris: Vec::new(),
            secret_uri: None,
            secret_password: None,
            author: match author {
                // It makes no difference which node has stored it.
                ParameterAuthor::File(_) => ParameterAuthor::File(NodeId(0)),
                other => other.clone(),
            },
            permissions: Vec::new(),
            is_of_administrator: false,
            prefetch_count: 1_000,
            delivery_limits: BTreeMap::new(),
            delivery_limit: DeliveryLimit::Unknown,
            ack_mode: AckMode::OnConfirm,
            reconnect_delay: Duration::from_secs(5),
            trusts_user_id: false,
            keeps_route: false,
            queue: None,
            exchange: None,
            consumer_tag: None,
            max_hops: 1,
            expires_ms: None,
            message_ttl_ms: None,
            queue_type: "classic",
            cleans_up: true,
            binds_nowait: false,
            uses_single_channel: false,
            is_paused: false,
        }
    }

    /// Only an upstream from the configuration may refer to secrets.
    fn parse(
        name: &str,
        value: &PolicyValue,
        author: &ParameterAuthor,
    ) -> Result<Self, InvalidParameter> {
        let mut reader = ParameterReader::new(name, value);
        let mut upstream = Self::with_defaults(author);
        if author.is_file() {
            upstream.secret_uri = Secret::read(&mut reader, "uri");
            upstream.secret_password = Secret::read(&mut reader, "password");
        }
        if upstream.secret_uri.is_none() {
            reader.require("uri");
        } else if reader.has("uri") {
            reader.add_error("Cannot specify 'uri' and a file or variable for it");
        }
        upstream.uris = reader.uris("uri").unwrap_or_default();
        upstream.keeps_route = reader.boolean("keep-route") == Some(true);
        upstream.read_keys(&mut reader);
        debug_assert!(!author.is_file() || reader.knows_exactly(link_keys::UPSTREAM_KEYS));
        reader.finish().map(|()| upstream)
    }

    /// Reads the keys that a member of a set can override.
    fn read_keys(&mut self, reader: &mut ParameterReader<'_>) {
        for (key, setting) in [
            ("queue", &mut self.queue),
            ("exchange", &mut self.exchange),
            ("consumer-tag", &mut self.consumer_tag),
        ] {
            if let Some(name) = reader.name(key) {
                *setting = (!name.is_empty()).then_some(name);
            }
        }
        // rabbitmq: stores `expires` and `max-hops` of 0, which some clients send for "not set"
        let expires = between(reader, "expires", 0, MILLISECONDS_MAX).filter(|ms| *ms > 0);
        self.expires_ms = expires.or(self.expires_ms);
        let max_hops = between(reader, "max-hops", 0, i16::MAX.into()).filter(|hops| *hops > 0);
        set(
            &mut self.max_hops,
            max_hops.and_then(|hops| hops.try_into().ok()),
        );
        let message_ttl = between(reader, "message-ttl", 0, MILLISECONDS_MAX);
        self.message_ttl_ms = message_ttl.or(self.message_ttl_ms);
        // rabbitmq: stores counts that `basic.qos` cannot carry
        let prefetch = reader.integer("prefetch-count", u32::MAX);
        set(
            &mut self.prefetch_count,
            prefetch.map(|count| u16::try_from(count).unwrap_or(u16::MAX)),
        );
        set(&mut self.ack_mode, reader.ack_mode());
        set(&mut self.reconnect_delay, reader.seconds("reconnect-delay"));
        set(&mut self.trusts_user_id, reader.boolean("trust-user-id"));
        set(&mut self.binds_nowait, reader.boolean("bind-nowait"));
        set(
            &mut self.queue_type,
            reader.one_of("queue-type", &["classic", "quorum"]),
        );
        let cleanup = reader.one_of("resource-cleanup-mode", &["default", "never"]);
        set(&mut self.cleans_up, cleanup.map(|mode| mode == "default"));
        let channels = reader.one_of("channel-use-mode", &["multiple", "single"]);
        set(
            &mut self.uses_single_channel,
            channels.map(|mode| mode == "single"),
        );
        self.read_delivery_limits(reader);
    }

    fn read_delivery_limits(&mut self, reader: &mut ParameterReader<'_>) {
        let expected = "a whole number, or a map from queue names to whole numbers";
        if let Some(limits) = reader.read("delivery-limit", expected, delivery_limits) {
            (self.delivery_limits, self.delivery_limit) = limits;
        }
        if reader.has("delivery-limit") && self.ack_mode != AckMode::OnConfirm {
            reader.add_error("'delivery-limit' needs the ack-mode 'on-confirm'");
        }
    }

    /// Returns the delivery limit of a queue on the upstream.
    pub(super) fn delivery_limit_of(&self, queue: &str) -> DeliveryLimit {
        let own = self.delivery_limits.get(queue).copied();
        own.unwrap_or(self.delivery_limit)
    }

    /// Applies the keys of a member of the set `set`. Returns the name of the member's upstream.
    fn override_with<'a>(
        &mut self,
        set: &'a str,
        member: &'a PolicyValue,
    ) -> Result<&'a str, InvalidParameter> {
        let mut reader = ParameterReader::new(set, member);
        reader.require("upstream");
        let name = reader.text("upstream").unwrap_or_default();
        self.read_keys(&mut reader);
        reader.finish().map(|()| name)
    }

    /// Returns the URIs with the current values of their secrets.
    pub(super) async fn resolve_uris(&self) -> Result<Vec<LinkUri>, LinkError> {
        let (uri, password) = (self.secret_uri.as_ref(), self.secret_password.as_ref());
        crate::secret::resolve_uris(&self.uris, uri, password).await
    }

    /// Returns whether the two have an address in common, or name the same secret for it.
    pub(super) fn shares_address_with(&self, other: &Self) -> bool {
        let is_other = |own: &LinkUri| {
            other
                .uris
                .iter()
                .any(|uri| uri.to_string() == own.to_string())
        };
        self.uris.iter().any(is_other)
            || (self.secret_uri.is_some() && self.secret_uri == other.secret_uri)
    }

    /// Returns the vhosts of this broker that its URIs name, for links of the vhost `own`.
    fn local_vhosts(&self, own: &VhostName) -> Vec<VhostName> {
        let local = self.uris.iter().filter(|uri| uri.is_local());
        local.map(|uri| uri.vhost(own.as_str())).collect()
    }

    /// Checks that the author may use these settings in `vhost`.
    fn check_author(&self, metadata: &Metadata, vhost: &VhostName) -> Result<(), InvalidParameter> {
        for target in self.local_vhosts(vhost) {
            check_local_access(metadata, &self.author, vhost, &target).map_err(invalid)?;
        }
        if self.keeps_route && !is_administrator(metadata, &self.author) {
            return Err(invalid(
                "only an administrator may set keep-route".to_owned(),
            ));
        }
        if self.trusts_user_id && !is_administrator(metadata, &self.author) {
            return Err(invalid(
                "only an administrator may set trust-user-id".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Returns the limits by queue name, and that of all other queues.
fn delivery_limits(
    value: &PolicyValue,
) -> Option<(BTreeMap<Box<str>, DeliveryLimit>, DeliveryLimit)> {
    let mut by_queue = BTreeMap::new();
    let PolicyValue::Map(entries) = value else {
        return Some((by_queue, DeliveryLimit::of(value.as_integer()?)));
    };
    for (queue, limit) in entries {
        by_queue.insert(queue.clone(), DeliveryLimit::of(limit.as_integer()?));
    }
    Some((by_queue, DeliveryLimit::Unknown))
}

fn set<T>(setting: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *setting = value;
    }
}

fn between(reader: &mut ParameterReader<'_>, key: &str, min: i64, max: i64) -> Option<i64> {
    reader.number(key)?;
    reader.read(
        key,
        &format!("an integer between {min} and {max}"),
        |value| {
            value
                .as_integer()
                .filter(|number| (min..=max).contains(number))
        },
    )
}

fn invalid(reason: String) -> InvalidParameter {
    InvalidParameter {
        errors: vec![ParameterError::Other(reason)],
    }
}

fn set_members<'a>(
    name: &str,
    value: &'a PolicyValue,
) -> Result<&'a [PolicyValue], InvalidParameter> {
    match value {
        PolicyValue::List(members) if members.len() <= SET_MEMBERS_MAX => Ok(members),
        _ => Err(invalid(format!(
            "{name} should be a list of at most {SET_MEMBERS_MAX} objects with the key \"upstream\""
        ))),
    }
}

/// Validates the value of a `federation-upstream` parameter.
pub(crate) fn check_upstream(
    metadata: &Metadata,
    vhost: &VhostName,
    name: &str,
    value: &PolicyValue,
    author: &ParameterAuthor,
) -> Result<(), InvalidParameter> {
    if let ParameterAuthor::External(user) = author {
        return Err(invalid(format!(
            "links publish with the permissions of the upstream's author, and this broker does not \
             store those of user \"{user}\"; set it as an administrator or as a stored user"
        )));
    }
    Upstream::parse(name, value, author)?.check_author(metadata, vhost)
}

/// Validates the value of a `federation-upstream-set` parameter. Its upstreams need not exist yet.
pub(crate) fn check_set(
    metadata: &Metadata,
    vhost: &VhostName,
    name: &str,
    value: &PolicyValue,
    author: &ParameterAuthor,
) -> Result<(), InvalidParameter> {
    for member in set_members(name, value)? {
        let mut upstream = Upstream::with_defaults(author);
        upstream.override_with(name, member)?;
        upstream.check_author(metadata, vhost)?;
    }
    Ok(())
}

/// Returns whether the parameter is a valid upstream that may be another broker.
pub(crate) fn is_remote(parameter: &Parameter) -> bool {
    let upstream = Upstream::parse(&parameter.name, &parameter.value, &parameter.author);
    upstream.is_ok_and(|upstream| may_be_remote(&upstream.uris))
}

/// Returns the upstreams of a vhost.
pub(super) fn parameters(vhost: &Vhost) -> impl Iterator<Item = &Parameter> {
    let all = vhost.parameters();
    all.filter(|parameter| &*parameter.component == COMPONENT)
}

/// Returns the upstreams that a policy selects. Those that do not exist are left out.
pub(super) fn select(
    metadata: &Metadata,
    vhost: &Vhost,
    selector: UpstreamSelector<'_>,
) -> Vec<Member> {
    let find = |component: &str, name: &str| metadata.parameter(component, vhost.name(), name);
    let member_of = |parameter: &Parameter| member_of(metadata, parameter);
    match selector {
        UpstreamSelector::Name(name) => Vec::from_iter(find(COMPONENT, name).map(member_of)),
        UpstreamSelector::Set(ALL) => parameters(vhost).map(member_of).collect(),
        UpstreamSelector::Pattern(text) => match Pattern::compile(text) {
            Ok(pattern) => parameters(vhost)
                .filter(|parameter| pattern.matches(&parameter.name))
                .map(member_of)
                .collect(),
            Err(error) => vec![Member {
                name: text.into(),
                upstream: Err(format!(
                    "the policy's federation-upstream-pattern is invalid: {error}"
                )),
            }],
        },
        UpstreamSelector::Set(name) => match find(SET_COMPONENT, name) {
            Some(set) => {
                members_of_set(metadata, set).unwrap_or_else(|error| vec![unusable(set, &error)])
            }
            None => Vec::new(),
        },
    }
}

fn members_of_set(metadata: &Metadata, set: &Parameter) -> Result<Vec<Member>, InvalidParameter> {
    let mut members = Vec::new();
    for keys in set_members(&set.name, &set.value)? {
        let name = Upstream::with_defaults(&set.author).override_with(&set.name, keys)?;
        let Some(parameter) = metadata.parameter(COMPONENT, &set.vhost, name) else {
            continue;
        };
        let mut member = member_of(metadata, parameter);
        if let Ok(upstream) = &mut member.upstream {
            let upstream = Arc::make_mut(upstream);
            let names = (upstream.queue.clone(), upstream.exchange.clone());
            upstream.override_with(&set.name, keys)?;
            let is_renamed = upstream.queue != names.0 || upstream.exchange != names.1;
            // Other names would be read with a login that the set's author may not have.
            let may_rename = is_administrator(metadata, &set.author)
                || (set.author == parameter.author && !parameter.hides_passwords);
            if is_renamed && !may_rename {
                return Err(invalid(format!(
                    "only an administrator, or the author of upstream '{name}' who has typed its \
                     password, may override its queue or exchange; define an upstream of your own"
                )));
            }
        }
        members.push(member);
    }
    Ok(members)
}

fn member_of(metadata: &Metadata, parameter: &Parameter) -> Member {
    let mut upstream = match Upstream::parse(&parameter.name, &parameter.value, &parameter.author) {
        Ok(upstream) => upstream,
        Err(error) => return unusable(parameter, &error),
    };
    upstream.is_of_administrator = is_administrator(metadata, &parameter.author);
    if upstream.keeps_route && !upstream.is_of_administrator {
        let reason = "it has keep-route, and its author is not an administrator";
        return unusable(parameter, &invalid(reason.to_owned()));
    }
    upstream.is_paused = parameter.paused;
    if let ParameterAuthor::User(user) = &parameter.author {
        for vhost in upstream.local_vhosts(&parameter.vhost) {
            upstream
                .permissions
                .push(metadata.permission(user, &vhost).cloned());
        }
    }
    Member {
        name: Arc::from(&*parameter.name),
        upstream: Ok(Arc::new(upstream)),
    }
}

fn unusable(parameter: &Parameter, error: &InvalidParameter) -> Member {
    let (component, errors) = (&parameter.component, error.summary());
    Member {
        name: Arc::from(&*parameter.name),
        upstream: Err(format!(
            "the {component} is invalid: {errors}; set it again"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use broker_core::metadata::VhostRecord;
    use broker_core::{MetadataChange, UserName};
    use serde_json::{Value, json};

    use super::*;

    fn value(json: Value) -> PolicyValue {
        serde_json::from_value(json).unwrap()
    }

    fn metadata_with_vhost() -> (Metadata, VhostName) {
        let (mut metadata, vhost) = (Metadata::default(), VhostName::new("/"));
        let put_vhost = MetadataChange::PutVhost {
            vhost: vhost.clone(),
            record: VhostRecord::default(),
        };
        metadata.apply(&put_vhost).unwrap();
        (metadata, vhost)
    }

    #[test]
    fn validation_errors_omit_the_password() {
        let (metadata, vhost) = (Metadata::default(), VhostName::new("/"));
        let author = ParameterAuthor::User(UserName::new("u"));
        let uri = "amqp://u:secret@h";
        for (keys, reason) in [
            (json!({}), "Key \"uri\" not found in up"),
            (json!({"uri": "http://u:secret@h"}), "not a valid URI"),
            (
                json!({"uri": uri, "foo": 1}),
                "Unrecognised terms [{<<\"foo\">>,1}] in up",
            ),
            (
                json!({"uri": uri, "expires": "1"}),
                "expires should be a number",
            ),
            (json!({"uri": uri, "max-hops": -1}), "between 0 and 32767"),
            (
                json!({"uri": uri, "queue-type": "stream"}),
                "one of [classic,quorum]",
            ),
            (
                json!({"uri": uri, "trust-user-id": true}),
                "only an administrator",
            ),
            (
                json!({"uri": "amqp:///v"}),
                "may not connect to vhost \"v\"",
            ),
            (
                json!({"uri": uri, "password-file": "/p"}),
                "Unrecognised terms",
            ),
        ] {
            let error = check_upstream(&metadata, &vhost, "up", &value(keys), &author);
            let text = error.unwrap_err().to_string();
            assert!(text.contains(reason) && !text.contains("secret"), "{text}");
        }
        for set in [
            json!({"upstream": "up"}),
            json!([{}]),
            json!([{"upstream": "up", "uri": uri}]),
        ] {
            let error = check_set(&metadata, &vhost, "s", &value(set), &author);
            assert!(!error.unwrap_err().to_string().contains("secret"));
        }
    }

    #[test]
    fn a_zero_counts_as_not_set_and_a_large_prefetch_as_the_largest() {
        let parse = |keys| Upstream::parse("up", &value(keys), &ParameterAuthor::Operator).unwrap();
        let read = |found: &Upstream| (found.expires_ms, found.max_hops, found.prefetch_count);
        let keys =
            json!({"uri": "amqp://h", "expires": 0, "max-hops": 0, "prefetch-count": 100_000});
        assert_eq!(read(&parse(keys)), (None, 1, u16::MAX));

        let mut upstream = parse(json!({"uri": "amqp://h", "expires": 5, "max-hops": 2}));
        let member = value(json!({"upstream": "up", "expires": 0, "max-hops": 0}));
        upstream.override_with("s", &member).unwrap();
        assert_eq!(read(&upstream), (Some(5), 2, 1_000));
    }

    #[test]
    fn a_delivery_limit_is_given_for_all_queues_or_by_name() {
        let parse = |limit: Value, mode: &str| {
            let keys = json!({"uri": "amqp://h", "delivery-limit": limit, "ack-mode": mode});
            let parsed = Upstream::parse("up", &value(keys), &ParameterAuthor::Operator).ok()?;
            Some(["a", "b"].map(|queue| parsed.delivery_limit_of(queue)))
        };
        let (two, unknown) = (DeliveryLimit::Stated(2), DeliveryLimit::Unknown);
        assert_eq!(parse(json!(2), "on-confirm"), Some([two, two]));
        assert_eq!(parse(json!({"a": 2}), "on-confirm"), Some([two, unknown]));
        assert_eq!(parse(json!({"a": "2"}), "on-confirm"), None);
        assert_eq!(parse(json!(2), "no-ack"), None);
    }

    #[test]
    fn a_set_overrides_its_upstreams_and_a_stored_invalid_one_is_unusable() {
        let (mut metadata, vhost) = metadata_with_vhost();
        for (component, name, json) in [
            (
                COMPONENT,
                "eu",
                json!({"uri": "amqp://h", "max-hops": 2, "queue": "a"}),
            ),
            (COMPONENT, "us", json!({})),
            (
                SET_COMPONENT,
                "s",
                json!([{"upstream": "eu", "queue": "b"}, {"upstream": "none"}]),
            ),
        ] {
            let change = MetadataChange::SetParameter {
                component: component.into(),
                vhost: vhost.clone(),
                name: name.into(),
                value: value(json),
                author: ParameterAuthor::Unknown,
                hides_passwords: false,
                pauses: false,
            };
            metadata.apply(&change).unwrap();
        }
        let selected = |selector| select(&metadata, metadata.vhost(&vhost).unwrap(), selector);
        let set = selected(UpstreamSelector::Set("s"));
        let upstream = set[0].upstream.as_ref().unwrap();
        assert_eq!(
            (set.len(), upstream.max_hops, upstream.queue.as_deref()),
            (1, 2, Some("b"))
        );
        assert_eq!(selected(UpstreamSelector::Set(ALL)).len(), 2);
        let matching = selected(UpstreamSelector::Pattern("^u"));
        assert_matches!(
            &matching[..],
            [Member {
                upstream: Err(_),
                ..
            }]
        );
        assert!(selected(UpstreamSelector::Name("none")).is_empty());
    }

    #[test]
    fn a_set_does_not_gain_the_rights_of_the_author_of_its_upstream() {
        let (mut metadata, vhost) = metadata_with_vhost();
        let user = ParameterAuthor::External(UserName::new("u"));
        let trusting = value(json!([{"upstream": "up", "trust-user-id": true}]));
        assert!(check_set(&metadata, &vhost, "s", &trusting, &user).is_err());
        for (uri, author, is_usable) in [
            ("amqp:///other", user.clone(), false),
            ("amqp:///other", ParameterAuthor::Operator, true),
            ("amqp://u:pw@h", user.clone(), false),
            ("amqp://h", user, false),
        ] {
            let members = json!([{"upstream": "up", "queue": "private"}]);
            for (component, name, json, author) in [
                (
                    COMPONENT,
                    "up",
                    json!({"uri": uri}),
                    ParameterAuthor::Operator,
                ),
                (SET_COMPONENT, "s", members, author),
            ] {
                let change = MetadataChange::SetParameter {
                    component: component.into(),
                    vhost: vhost.clone(),
                    name: name.into(),
                    value: value(json),
                    author,
                    hides_passwords: false,
                    pauses: false,
                };
                metadata.apply(&change).unwrap();
            }
            let found = metadata.vhost(&vhost).unwrap();
            let set = select(&metadata, found, UpstreamSelector::Set("s"));
            assert_eq!(set[0].upstream.is_ok(), is_usable, "{uri}");
        }
    }
}
