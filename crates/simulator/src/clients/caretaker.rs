//! Does what the manual asks of an operator once a blocked pipeline has capacity again.

use std::time::Duration;

use broker::Broker;
use broker_core::{MetadataChange, Refusal, VhostName};

use super::Workload;
use crate::history::{self, Event};
use crate::link_starts;
use crate::pipeline::{Action, Entrance, Hop, Pipeline, Site};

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
    if has_refused_dead_letters(pipeline, site) {
        // A declaration starts their retry, which otherwise takes three minutes for each few.
        let declaration = MetadataChange::DeclareExchange {
            vhost: VhostName::new(site.vhost()),
            exchange: format!("retry-{}", workload.next_id()).as_str().into(),
            exchange_type: "fanout".into(),
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Default::default(),
        };
        broker.apply(&declaration).await?;
    }
    Ok(())
}

/// Returns whether a length limit can refuse dead letters or delayed messages.
fn has_refused_dead_letters(pipeline: &Pipeline, site: Site) -> bool {
    let hops = [None]
        .into_iter()
        .chain(pipeline.stages.iter().map(|own| own.hop));
    pipeline.stages.iter().zip(hops).any(|(stage, hop)| {
        let is_retried =
            stage.entrance == Entrance::DelayedExchange || hop.is_some_and(Hop::dead_letters);
        stage.site == site && stage.rejects() && is_retried
    })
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
