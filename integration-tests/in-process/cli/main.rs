//! The built program against a broker in this process: one story a test.

mod contexts;
mod dead_letters;
mod escaping;
mod health;
mod import_report;
mod local_access;
mod native;
mod policies;
mod rabbitmqadmin;
mod rabbitmqctl;
mod readable_output;
mod self_signed;
mod streams;
mod support;
#[path = "../../../crates/management/tests/test_broker/mod.rs"]
mod test_broker;
