//! Records where and when links start, so that the checks know which link a fault has touched, and
//! which links wait for an operator.
//!
//! It reads the log, because a link can start and end between two looks at its status.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Debug;

use bridge::LinkError;
use tracing::field::{Field, Visit};
use tracing_subscriber::layer::{Context, Layer};

use crate::coverage::text_of;
use crate::environment::scheduler::current_node;
use crate::environment::shared::Shared;
use crate::history::{self, Event};
use crate::pipeline::{STAGES_MAX, link_name};
use crate::queues::Queue;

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
        } else if is_near_delivery_limit(event) {
            history::record(Event::LinkStopped(source));
            STOPPED.with(|stopped| stopped.insert(source));
        }
    }
}

/// Returns whether the event has the error of a link that has stopped to protect its source.
fn is_near_delivery_limit(event: &tracing::Event<'_>) -> bool {
    struct Found(bool);

    impl Visit for Found {
        fn record_error(&mut self, _: &Field, error: &(dyn Error + 'static)) {
            let error = error.downcast_ref::<LinkError>();
            self.0 |= error.is_some_and(LinkError::is_near_delivery_limit);
        }

        fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
    }

    let mut found = Found(false);
    event.record(&mut found);
    found.0
}

/// Returns whether a link has stopped near its source's delivery limit since the last call, and has
/// not run again.
pub(crate) fn take_stopped() -> bool {
    !STOPPED.with(std::mem::take).is_empty()
}
