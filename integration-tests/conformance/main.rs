//! Conformance: what AMQP 0-9-1 and RabbitMQ's documentation promise, one behaviour per test.
//! The same suite can be pointed at a RabbitMQ by SLUICEMQ_TEST_AMQP and SLUICEMQ_TEST_HTTP; where
//! this broker differs on purpose, `differences.yaml` names the test and the reason.

mod basic;
mod channel;
mod confirm;
mod connection;
mod exchange;
mod management;
mod nowait;
mod permissions_and_policies;
mod queue;
mod sluicemq_only;
mod tx;
