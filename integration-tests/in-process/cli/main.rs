//! Runs the `sluicectl` binary against a broker in this process, with one scenario per test.

mod contexts;
mod dead_letters;
mod doctor_advice;
mod escaping;
mod eval_probes;
mod health;
mod import_report;
mod init_scripts;
mod local_access;
mod local_node;
mod native;
mod policies;
mod publishing;
mod queue_controls;
mod rabbitmqadmin;
mod rabbitmqadmin_1;
mod rabbitmqadmin_2;
mod rabbitmqctl;
mod readable_output;
mod self_signed;
mod streams;
mod support;
#[path = "../../../crates/management/tests/test_broker/mod.rs"]
mod test_broker;
mod unwritable_output;
