//! Fails a run in which a member finds that its replica differs.

use tracing_subscriber::layer::{Context, Layer};

use crate::coverage::text_of;
use crate::environment::scheduler::current_node;
use crate::history::{self, Check};

pub(crate) struct DifferenceRecorder;

impl<S: tracing::Subscriber> Layer<S> for DifferenceRecorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if event.metadata().name() == "replica-differs" {
            let (queue, messages) = (text_of(event, "queue"), text_of(event, "messages"));
            let text = format!(
                "node {} differs in {messages} messages of {queue}",
                current_node()
            );
            history::violation(Check::MembersEqual, text);
        }
    }
}
