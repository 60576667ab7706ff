//! Does what the manual asks of an operator once a blocked pipeline has capacity again.

use std::time::Duration;

use broker::Broker;
use broker_core::metadata::Destination;
use broker_core::policy::{PolicyForm, PolicyScope};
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
    // Their retry otherwise takes three minutes for each few.
    for change in retries_of_refused(broker, pipeline, site) {
        broker.apply(&change).await?;
    }
    Ok(())
}

/// Returns changes that retry the dead letters and delayed messages which a length limit may have
/// refused. Together they change nothing.
fn retries_of_refused(broker: &Broker, pipeline: &Pipeline, site: Site) -> Vec<MetadataChange> {
    let vhost = VhostName::new(site.vhost());
    let earlier = [None].into_iter().chain(pipeline.stages().map(Some));
    let mut changes = Vec::new();
    for ((queue, stage), before) in pipeline.stages().zip(earlier) {
        let source = before.filter(|(_, own)| own.hop.is_some_and(Hop::dead_letters));
        let is_retried = stage.entrance == Entrance::DelayedExchange || source.is_some();
        if stage.site != site || !stage.rejects() || !is_retried {
            continue;
        }
        let exchange = stage.route(queue).0;
        match source {
            // The default exchange cannot be bound.
            Some((source, _)) if exchange.is_empty() => {
                changes.extend(passing_override(broker, &vhost, source.name()));
            }
            _ => changes.extend(passing_binding(&vhost, &exchange)),
        }
    }
    changes
}

/// Binds an exchange to itself, which routes nothing, and undoes that.
fn passing_binding(vhost: &VhostName, exchange: &str) -> [MetadataChange; 2] {
    [
        MetadataChange::Bind {
            vhost: vhost.clone(),
            source: exchange.into(),
            destination: Destination::Exchange(exchange.into()),
            key: "retry".into(),
            arguments: Default::default(),
            connection: None,
        },
        MetadataChange::Unbind {
            vhost: vhost.clone(),
            source: exchange.into(),
            destination: Destination::Exchange(exchange.into()),
            key: "retry".into(),
            arguments: Default::default(),
            connection: None,
        },
    ]
}

/// Changes a setting of a queue that affects only its reports, and undoes that.
fn passing_override(broker: &Broker, vhost: &VhostName, queue: &str) -> Vec<MetadataChange> {
    let metadata = broker.metadata();
    let Some(record) = metadata.vhost(vhost).ok().and_then(|own| own.queue(queue)) else {
        return Vec::new();
    };
    let policy = PolicyForm::of_override(
        &record.name,
        record.id,
        "poison-loop-returns",
        11.into(),
        None,
    );
    let undo = MetadataChange::DeletePolicy {
        vhost: vhost.clone(),
        scope: PolicyScope::User,
        name: policy.name.clone(),
    };
    let set = MetadataChange::SetPolicy {
        vhost: vhost.clone(),
        scope: PolicyScope::User,
        policy,
    };
    vec![set, undo]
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
