//! Records where and when links start, so that the checks know which link a fault has touched, and
//! which links wait for an operator.
//!
//! It reads the log, because a link can start and end between two looks at its status.

use std::collections::BTreeSet;

use tracing_subscriber::layer::{Context, Layer};

use crate::coverage::text_of;
use crate::environment::scheduler::current_node;
use crate::environment::shared::Shared;
use crate::history::{self, Event};
use crate::pipeline::{STAGES_MAX, link_name};
use crate::queues::Queue;

/// A part of the error of a link that has stopped to protect its source.
const NEAR_LIMIT: &str = "could use up the delivery limit of the source";

static STOPPED: Shared<BTreeSet<Queue>> = Shared::new(BTreeSet::new());

pub(crate) struct LinkStartRecorder;

impl<S: tracing::Subscriber> Layer<S> for LinkStartRecorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if !event.metadata().target().starts_with("bridge") {
            return;
        }
        let (title, node) = (text_of(event, "link"), current_node());
        let mut stages = (0..STAGES_MAX as u8).map(Queue::Stage);
        let Some(source) = stages.find(|own| title.contains(&link_name(*own))) else {
            return;
        };
        if text_of(event, "message") == "link is running" {
            STOPPED.with(|stopped| stopped.remove(&source));
            history::record(Event::LinkRuns { source, node });
        } else if text_of(event, "error").contains(NEAR_LIMIT) {
            history::record(Event::LinkStopped(source));
            STOPPED.with(|stopped| stopped.insert(source));
        }
    }
}

/// Returns whether a link has stopped near its source's delivery limit since the last call, and has
/// not run again.
pub(crate) fn take_stopped() -> bool {
    !STOPPED.with(std::mem::take).is_empty()
}
