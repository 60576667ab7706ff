//! Records where and when links start, so that the checks know which link a fault has touched.
//!
//! It reads the log, because a link can start and end between two looks at its status.

use tracing_subscriber::layer::{Context, Layer};

use crate::coverage::text_of;
use crate::environment::scheduler::current_node;
use crate::history::{self, Event};

pub(crate) struct LinkStartRecorder;

impl<S: tracing::Subscriber> Layer<S> for LinkStartRecorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let is_of_links = event.metadata().target().starts_with("bridge");
        if is_of_links && text_of(event, "message") == "link is running" {
            let (link, node) = (text_of(event, "link"), current_node());
            history::record(Event::LinkRuns { link, node });
        }
    }
}
