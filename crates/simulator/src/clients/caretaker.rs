//! Does what the manual asks of an operator once a blocked pipeline has capacity again.

use std::time::Duration;

use broker::Broker;
use broker_core::{MetadataChange, Refusal};

use super::Workload;
use crate::history::{self, Event};
use crate::link_starts;
use crate::pipeline::{Action, Pipeline, Site};

const INTERVAL: Duration = Duration::from_secs(2);
/// A node reads several changes at once, and would not restart a link whose pause it has not seen.
const PAUSE_TIME: Duration = Duration::from_millis(500);
/// The prefix of the global parameter that keeps the link of a federated queue stopped.
const FEDERATION_STOP: &str = "sluicemq_federation_stop.";

/// Looks after one virtual host once.
pub(super) async fn run(
    broker: &Broker,
    workload: &Workload,
    pipeline: &Pipeline,
    site: Site,
) -> Result<(), Refusal> {
    tokio::time::sleep(INTERVAL).await;
    // "Resume a shovel only once its destination works" (`docs/reference/shovels.md`).
    let is_unblocked =
        pipeline.actions.is_empty() || workload.state.with(|state| state.is_administrator_done);
    if site != Site::Remote && is_unblocked {
        resume_stopped_links(broker, pipeline).await?;
    }
    Ok(())
}

/// Resumes the links that have stopped to protect the delivery limit of another broker.
async fn resume_stopped_links(broker: &Broker, pipeline: &Pipeline) -> Result<(), Refusal> {
    let (is_paused, stops) = {
        let metadata = broker.metadata();
        let mut parameters = metadata.vhosts().flat_map(|vhost| vhost.parameters());
        let names = metadata.global_parameters().map(|(name, _)| name);
        let stops = names.filter(|name| name.starts_with(FEDERATION_STOP));
        let clear = |name: &str| MetadataChange::ClearGlobalParameter { name: name.into() };
        (
            parameters.any(|own| own.paused),
            Vec::from_iter(stops.map(clear)),
        )
    };
    // A link that has moved stays down although its predecessor has recovered and cleared the stop.
    if link_starts::take_stopped() || is_paused || !stops.is_empty() {
        history::record(Event::ActionBegan(Action::PauseLink));
        for change in [pipeline.link_pauses(true), stops].concat() {
            broker.apply(&change).await?;
        }
        tokio::time::sleep(PAUSE_TIME).await;
        for change in pipeline.link_pauses(false) {
            broker.apply(&change).await?;
        }
        history::record(Event::ActionEnded);
    }
    Ok(())
}
