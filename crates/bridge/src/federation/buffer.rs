//! The buffer of a federated exchange. Its name is the one that RabbitMQ uses.

use amqp::{SHORT_STRING_BYTES_MAX, Table};
use broker_core::exchange::hops::HopRule;
use broker_core::federation::FEDERATION_PURPOSE;
use broker_core::{ExchangeName, QueueName};

use super::bindings::BindingPath;
use super::short_hash;
use super::upstream::Upstream;
use crate::buffer::{Buffer, BufferOptions, QUEUE_TYPE};
use crate::context::LinkContext;

/// Returns the buffer of the exchange `remote` on an upstream, which is bound like the local exchange.
pub(super) fn of<'a>(
    context: &'a LinkContext,
    upstream: &Upstream,
    path: BindingPath,
    remote: &str,
    remote_vhost: &str,
) -> Buffer<'a> {
    let mut arguments = Table::new();
    arguments.extend(upstream.expires_ms.map(|ms| ("x-expires", ms)));
    arguments.extend(upstream.message_ttl_ms.map(|ms| ("x-message-ttl", ms)));
    arguments.push(QUEUE_TYPE, upstream.queue_type);
    let vhost = context.vhost();
    Buffer::new(BufferOptions {
        queue: buffer_name(&path, remote, remote_vhost),
        remote: ExchangeName::new(remote),
        purpose: FEDERATION_PURPOSE,
        arguments,
        hop_rule: Some(HopRule {
            max_hops: path.max_hops.into(),
            downstream: Some(path.downstream.clone()),
        }),
        binds_nowait: upstream.binds_nowait,
        uses_single_channel: upstream.uses_single_channel,
        bindings: Box::new(move |suffix: &str| {
            let metadata = context.broker().metadata();
            let found = metadata.vhost(&vhost).ok();
            let local = found.map_or_else(Vec::new, |own| own.bindings_from(&path.exchange));
            drop(metadata);
            path.upstream_bindings(&local, suffix)
        }),
    })
}

fn buffer_name(path: &BindingPath, remote: &str, remote_vhost: &str) -> QueueName {
    let (cluster, vhost) = (&path.downstream.cluster_name, &*path.downstream.vhost);
    let mut name = format!("federation: {remote} -> {cluster}");
    if vhost != remote_vhost {
        name = format!("{name}:{vhost}:{}", path.exchange);
    } else if path.exchange != remote {
        name = format!("{name}:{}", path.exchange);
    }
    // The name must still fit with a space and a suffix.
    let bytes_max = SHORT_STRING_BYTES_MAX - 2;
    if name.len() > bytes_max {
        let hash = short_hash(&name);
        name.truncate(name.floor_char_boundary(bytes_max - hash.len()));
        name.push_str(&hash);
    }
    QueueName::new(name)
}

#[cfg(test)]
mod tests {
    use broker_core::exchange::hops::BrokerIdentity;

    use super::*;

    #[test]
    fn the_name_leaves_out_what_both_ends_share_and_always_fits() {
        let name = |exchange: &str, remote_vhost: &str| {
            let path = BindingPath {
                downstream: BrokerIdentity {
                    cluster_name: "c".into(),
                    vhost: "v".into(),
                },
                exchange: exchange.to_owned(),
                upstream: None,
                max_hops: 1,
            };
            buffer_name(&path, "x", remote_vhost).to_string()
        };
        assert_eq!(name("x", "v"), "federation: x -> c");
        assert_eq!(name("y", "v"), "federation: x -> c:y");
        assert_eq!(name("x", "w"), "federation: x -> c:v:x");
        let [one, other] = [254, 255].map(|length| name(&"y".repeat(length), "v"));
        assert_eq!(one.len(), 253);
        assert_ne!(one, other);
    }
}
