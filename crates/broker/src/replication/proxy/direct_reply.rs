//! Forwards direct replies to the node of their requester.

use bytes::Bytes;
use cluster::{Capability, NodeId};

use crate::format::batch::NewMessage;
use crate::format::message_view::MessageView;
use crate::format::routing_key::RoutingKey;
use crate::replication::Replication;
use crate::replication::protocol::{Wire, WireMessage};

impl Replication {
    /// Forwards a direct reply to the node of its requester. A lost reply is not reported.
    pub(crate) fn forward_reply(&self, to: NodeId, name: &str, reply: &NewMessage<'_>) {
        let takes_name = self.links.supports(to, Capability::Routing);
        let owner = Bytes::copy_from_slice(reply.body);
        let message = WireMessage::of(&MessageView {
            exchange: reply.exchange,
            // An older release finds the requester by the routing key.
            routing_key: match takes_name {
                true => reply.routing_key,
                false => RoutingKey::new(name.as_bytes()),
            },
            properties: reply.properties,
            body: &owner,
            owner: &owner,
        });
        let reply = match takes_name {
            true => Wire::DirectReplyTo {
                name: name.to_owned(),
                message,
            },
            false => Wire::DirectReply { message },
        };
        self.send_to(to, &reply);
    }

    pub(in crate::replication) fn on_direct_reply(&self, message: &WireMessage) {
        let reply = message.as_new_message();
        if let Ok(name) = str::from_utf8(&reply.routing_key.bytes()) {
            self.direct_replies.deliver_local(self, name, &reply);
        }
    }
}
