//! Turns a delivery into the message that a shovel publishes.

use std::sync::Arc;

use amqp::{Properties, PropertiesBuilder, Table, Value};

use super::definition::Definition;
use super::properties::PropertyOverrides;
use crate::message::Message;

const SHOVELLED: &str = "x-shovelled";
const SHOVELLED_TIMESTAMP: &str = "x-shovelled-timestamp";

pub(super) struct Rewriter<'a> {
    exchange: Option<Arc<str>>,
    routing_key: Option<Arc<[u8]>>,
    properties: Option<&'a PropertyOverrides>,
    /// This shovel's entry in `x-shovelled`, if it adds one.
    hop: Option<Value>,
    adds_timestamp: bool,
}

impl<'a> Rewriter<'a> {
    /// `hop` names the shovel and its URIs.
    pub(super) fn new(definition: &'a Definition, mut hop: Table) -> Self {
        for end in definition.ends() {
            for (key, value) in end.names() {
                hop.extend(value.map(|value| (format!("{}-{key}", end.side), value)));
            }
        }
        let destination = &definition.destination;
        let (exchange, routing_key) = match &destination.queue {
            Some(_) if destination.keeps_route => (None, None),
            Some(queue) => (Some(""), Some(queue.as_str())),
            None => (
                destination.exchange.as_deref(),
                destination.exchange_key.as_deref(),
            ),
        };
        let properties = &definition.properties;
        Self {
            exchange: exchange.map(Arc::from),
            routing_key: routing_key.map(|key| Arc::from(key.as_bytes())),
            properties: (!properties.is_empty()).then_some(properties),
            hop: definition.adds_forward_headers.then_some(Value::Table(hop)),
            adds_timestamp: definition.adds_timestamp_header,
        }
    }

    pub(super) fn rewrite(&self, message: &mut Message) {
        if let Some(exchange) = &self.exchange {
            message.exchange = exchange.clone();
        }
        if let Some(routing_key) = &self.routing_key {
            message.routing_key = routing_key.clone();
        }
        let adds_headers = self.hop.is_some() || self.adds_timestamp;
        if self.properties.is_none() && !adds_headers {
            return;
        }
        let original = Properties::trusted(&message.properties);
        let mut builder = PropertiesBuilder::from(original);
        if let Some(overrides) = self.properties {
            builder = overrides.apply(builder);
        }
        if adds_headers {
            let mut headers = original.headers().ok().flatten().unwrap_or_default();
            self.add_headers(&mut headers);
            builder = builder.headers(&headers);
        }
        let rewritten = builder.build();
        drop(builder);
        message.properties = rewritten;
    }

    fn add_headers(&self, headers: &mut Table) {
        if let Some(hop) = &self.hop {
            let mut hops = vec![hop.clone()];
            if let Some(Value::Array(earlier)) = headers.remove(SHOVELLED) {
                hops.extend(earlier);
            }
            headers.push(SHOVELLED, hops);
        }
        if self.adds_timestamp {
            headers.insert(
                SHOVELLED_TIMESTAMP,
                (platform::now_ms() / 1_000).cast_signed(),
            );
        }
    }
}
