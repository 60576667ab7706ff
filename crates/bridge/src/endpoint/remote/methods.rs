//! Converts requests to AMQP methods, and their replies back.

use amqp::Table;
use amqp::protocol::{AMQPClass, basic, confirm, exchange, queue};
use amqp::protocol_types::ShortString;
use broker::{DeclareExchange, DeclareQueue, QueueDeclared};
use broker_core::{ConsumerTag, QueueName};

use super::receiver::{MESSAGE_CHANNEL, TOPOLOGY_CHANNEL};
use crate::endpoint::request::{Reply, Request};
use crate::error::LinkError;

/// A method with its channel and its table of arguments.
type Encoded = (u16, AMQPClass, Table);

pub(super) fn encode(request: Request) -> Result<Encoded, LinkError> {
    Ok(match request {
        Request::DeclareQueue(declare) => declare_queue(declare)?,
        Request::DeleteQueue(name) => {
            let delete = queue::Delete {
                queue: short(name)?,
                ..Default::default()
            };
            of_queue(queue::AMQPMethod::Delete(delete), Table::new())
        }
        Request::DeclareExchange(declare) => declare_exchange(declare)?,
        Request::DeleteExchange(name) => {
            let delete = exchange::Delete {
                exchange: short(name)?,
                ..Default::default()
            };
            of_exchange(exchange::AMQPMethod::Delete(delete), Table::new())
        }
        Request::BindQueue(bind) => {
            let method = queue::Bind {
                queue: short(bind.queue)?,
                exchange: short(bind.exchange)?,
                routing_key: short(bind.binding_key)?,
                ..Default::default()
            };
            of_queue(queue::AMQPMethod::Bind(method), bind.arguments)
        }
        Request::BindExchange(bind) => {
            let method = exchange::Bind {
                destination: short(bind.destination)?,
                source: short(bind.source)?,
                routing_key: short(bind.binding_key)?,
                ..Default::default()
            };
            of_exchange(exchange::AMQPMethod::Bind(method), bind.arguments)
        }
        Request::UnbindExchange(bind) => {
            let method = exchange::Unbind {
                destination: short(bind.destination)?,
                source: short(bind.source)?,
                routing_key: short(bind.binding_key)?,
                ..Default::default()
            };
            of_exchange(exchange::AMQPMethod::Unbind(method), bind.arguments)
        }
        Request::Qos(prefetch_count) => {
            let qos = basic::Qos {
                prefetch_count,
                global: false,
            };
            of_basic(basic::AMQPMethod::Qos(qos), Table::new())
        }
        Request::Consume(consume) => {
            let method = basic::Consume {
                queue: short(consume.queue)?,
                consumer_tag: short(consume.consumer_tag)?,
                no_ack: consume.no_ack,
                exclusive: consume.exclusive,
                ..Default::default()
            };
            of_basic(basic::AMQPMethod::Consume(method), consume.arguments)
        }
        Request::Cancel(tag) => {
            let cancel = basic::Cancel {
                consumer_tag: short(tag)?,
                nowait: false,
            };
            of_basic(basic::AMQPMethod::Cancel(cancel), Table::new())
        }
        Request::SelectConfirms => {
            let select = confirm::AMQPMethod::Select(confirm::Select { nowait: false });
            (MESSAGE_CHANNEL, AMQPClass::Confirm(select), Table::new())
        }
    })
}

pub(super) fn get(queue: QueueName) -> Result<AMQPClass, LinkError> {
    Ok(AMQPClass::Basic(basic::AMQPMethod::Get(basic::Get {
        queue: short(queue)?,
        no_ack: false,
    })))
}

/// Asks the broker not to reply, if this is one of the methods that links send in that way.
pub(super) fn set_nowait(method: &mut AMQPClass) {
    match method {
        AMQPClass::Basic(basic::AMQPMethod::Consume(method)) => method.nowait = true,
        AMQPClass::Basic(basic::AMQPMethod::Cancel(method)) => method.nowait = true,
        AMQPClass::Exchange(exchange::AMQPMethod::Bind(method)) => method.nowait = true,
        AMQPClass::Exchange(exchange::AMQPMethod::Unbind(method)) => method.nowait = true,
        AMQPClass::Queue(queue::AMQPMethod::Delete(method)) => method.nowait = true,
        _ => {}
    }
}

fn declare_queue(declare: DeclareQueue) -> Result<Encoded, LinkError> {
    let method = queue::Declare {
        queue: short(declare.queue)?,
        passive: declare.passive,
        durable: declare.durable,
        exclusive: declare.exclusive,
        auto_delete: declare.auto_delete,
        ..Default::default()
    };
    Ok(of_queue(
        queue::AMQPMethod::Declare(method),
        declare.arguments,
    ))
}

fn declare_exchange(declare: DeclareExchange) -> Result<Encoded, LinkError> {
    let method = exchange::Declare {
        exchange: short(declare.exchange)?,
        kind: short(declare.exchange_type)?,
        passive: declare.passive,
        durable: declare.durable,
        auto_delete: declare.auto_delete,
        internal: declare.internal,
        ..Default::default()
    };
    Ok(of_exchange(
        exchange::AMQPMethod::Declare(method),
        declare.arguments,
    ))
}

fn of_queue(method: queue::AMQPMethod, arguments: Table) -> Encoded {
    (TOPOLOGY_CHANNEL, AMQPClass::Queue(method), arguments)
}

fn of_exchange(method: exchange::AMQPMethod, arguments: Table) -> Encoded {
    (TOPOLOGY_CHANNEL, AMQPClass::Exchange(method), arguments)
}

fn of_basic(method: basic::AMQPMethod, arguments: Table) -> Encoded {
    (MESSAGE_CHANNEL, AMQPClass::Basic(method), arguments)
}

fn short(name: impl AsRef<str>) -> Result<ShortString, LinkError> {
    let name = name.as_ref();
    ShortString::try_new(name)
        .map_err(|_| LinkError::new(format!("the name '{name}' is longer than 255 bytes")))
}

pub(super) fn decode_reply(reply: AMQPClass) -> Reply {
    match reply {
        AMQPClass::Queue(queue::AMQPMethod::DeclareOk(declared)) => Reply::Queue(QueueDeclared {
            queue: QueueName::new(declared.queue.as_str()),
            message_count: declared.message_count,
            consumer_count: declared.consumer_count,
        }),
        AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(started)) => {
            Reply::Consumer(ConsumerTag::new(started.consumer_tag.as_str()))
        }
        _ => Reply::Done,
    }
}
