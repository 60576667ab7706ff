//! Records when the cluster gives up on a node. It reads the log, because a healthy node begins its
//! next epoch at once.

use tracing_subscriber::layer::{Context, Layer};

use crate::coverage::text_of;
use crate::history::{self, Event};

pub(crate) struct EpochEndRecorder;

impl<S: tracing::Subscriber> Layer<S> for EpochEndRecorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if event.metadata().name() == "epoch-ending"
            && let Ok(node) = text_of(event, "node").parse()
        {
            history::record(Event::EpochEnding(node));
        }
    }
}
