//! The synchronous methods that links call.

use broker::{BindExchange, BindQueue, Consume, DeclareExchange, DeclareQueue, QueueDeclared};
use broker_core::{ConsumerTag, ExchangeName, QueueName};

pub(super) enum Request {
    DeclareQueue(DeclareQueue),
    DeleteQueue(QueueName),
    DeclareExchange(DeclareExchange),
    DeleteExchange(ExchangeName),
    BindQueue(BindQueue),
    BindExchange(BindExchange),
    UnbindExchange(BindExchange),
    Qos(u16),
    Consume(Consume),
    Cancel(ConsumerTag),
    SelectConfirms,
}

pub(super) enum Reply {
    Done,
    Queue(QueueDeclared),
    Consumer(ConsumerTag),
}
