//! `sluicectl migrate`: moves definitions and messages from a running broker to this one.
//!
//! The *source* is the old broker, and the *target* the one that `sluicectl` manages. The commands
//! only read from the source. Messages are moved by links on the target: by queue federation while
//! clients move over, and by shovels at the end. Both acknowledge a message only after the target
//! has confirmed it, and put it into its own queue with its exchange and routing key.
//!
//! No state is kept outside the two brokers, so each command can be interrupted and run again.

mod address;
mod brokers;
mod clients;
mod delivery_limits;
mod drain;
mod finish;
mod import;
mod links;
mod names;
mod plan;
mod policies;
mod queues;
mod source;
mod start;
mod status;
mod tally;

use clap::{Args, Subcommand};

use crate::command_context::CommandContext;
use crate::failure::Result;

use brokers::Brokers;
use source::SourceOptions;

/// Move definitions and messages from a running RabbitMQ to this broker.
#[derive(Args, Debug)]
pub(crate) struct Migrate {
    #[command(flatten)]
    source: SourceOptions,
    /// Same as --output json.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Report what will carry over, what will differ and what is unsupported. Changes nothing.
    Plan(plan::PlanOptions),
    /// Import the definitions and link the queues, so that consumers can move to this broker.
    Start(plan::PlanOptions),
    /// Show the messages and the clients that are still on the old broker.
    Status(status::Status),
    /// Move the remaining messages and remove the links.
    Finish(finish::Finish),
}

impl Migrate {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let brokers = Brokers::connect(context, &self.source)?;
        match &self.step {
            Step::Plan(options) => plan::run(&brokers, options),
            Step::Start(options) => start::run(&brokers, options),
            Step::Status(status) => status.run(&brokers),
            Step::Finish(finish) => finish.run(&brokers),
        }
    }
}
