//! Forwards direct replies to the node of their requester.

use bytes::Bytes;
use cluster::NodeId;

use crate::format::batch::NewMessage;
use crate::format::message_view::MessageView;
use crate::replication::Replication;
use crate::replication::protocol::{Wire, WireMessage};

impl Replication {
    /// Forwards a direct reply to the node of its requester. A lost reply is not reported.
    pub(crate) fn forward_reply(&self, to: NodeId, name: &str, reply: &NewMessage<'_>) {
        let owner = Bytes::copy_from_slice(reply.body);
        let message = WireMessage::of(&MessageView {
            exchange: reply.exchange,
            routing_key: reply.routing_key,
            properties: reply.properties,
            body: &owner,
            owner: &owner,
        });
        let name = name.to_owned();
        self.send_to(to, &Wire::DirectReplyTo { name, message });
    }
}
