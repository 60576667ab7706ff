//! Forwards direct replies to the node of their requester.

use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::{Capability, NodeId};

use super::Proxy;
use crate::format::batch::NewMessage;
use crate::format::message_view::MessageView;
use crate::replication::Replication;
use crate::replication::protocol::{Call, CallResponse, Wire, WireMessage};

impl Proxy {
    /// Asks a node whether it has this requester. One that does not answer is assumed to have it.
    pub(crate) async fn has_requester(
        &self,
        replication: &Replication,
        node: NodeId,
        name: &str,
    ) -> bool {
        let call = Call::HasRequester(name.to_owned());
        !replication.links.supports(node, Capability::Sessions)
            || !matches!(
                replication.call(node, QueueId(0), call).await,
                Some(CallResponse::Counts { consumers: 0, .. })
            )
    }

    /// Forwards a direct reply to the node of its requester, without an outcome. Used only while
    /// the cluster may have a node of release 0.3.0.
    pub(in crate::replication) fn forward_reply(
        &self,
        replication: &Replication,
        to: NodeId,
        name: &str,
        reply: &NewMessage<'_>,
    ) {
        let owner = Bytes::copy_from_slice(reply.body);
        let message = WireMessage::of(&MessageView {
            exchange: reply.exchange,
            routing_key: reply.routing_key,
            properties: reply.properties,
            body: &owner,
            owner: &owner,
        });
        let name = name.to_owned();
        replication.send_to(to, &Wire::DirectReplyTo { name, message });
    }
}
