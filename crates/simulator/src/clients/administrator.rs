//! An administrator who keeps changing the pipeline while messages pass through it.

use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use broker_core::definitions::{Definitions, ExporterInfo};
use broker_core::metadata::{PauseCause, QueueId, QueueRecord};
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::{MetadataChange, Refusal, VhostName};
use rand::seq::{IndexedRandom, IteratorRandom};

use super::connection::Connection;
use super::{Workload, around, pipeline_setup, requests};
use crate::history::{self, Event, Incarnation, Request};
use crate::pipeline::{Action, FILL_TIME, Hop, Pipeline, Site, Stage, StageKind, map_of};
use crate::queues::Queue;

const POLICY: &str = "small-capacity";
const CAPACITY_ARGUMENT: &str = "x-capacity-messages";
const DISK_LIMIT: &str = "max-disk";
const DISK_LIMIT_BYTES: i64 = 6 << 10;
/// More edits than the default delivery limit.
const EDITS: i64 = 22;
const EDIT_INTERVAL: Duration = Duration::from_millis(150);
/// A link from another broker needs a second to see that it is held up.
const REMOTE_EDIT_INTERVAL: Duration = Duration::from_millis(1_500);
/// A link that stops waits two seconds for its confirms, and the edits meanwhile cause one restart.
const BUFFER_EDIT_INTERVAL: Duration = Duration::from_millis(2_500);

/// Runs actions until the workload finishes. The connection is to the last stage's virtual host, if
/// that is in this cluster.
///
/// Each connection first undoes what an earlier one may have left, and the last one ends with that.
pub(super) async fn run(
    connection: &mut Connection,
    broker: &Broker,
    workload: &Workload,
    pipeline: &Pipeline,
) -> Result<(), Refusal> {
    let mut administrator = Administrator {
        connection,
        broker,
        pipeline,
    };
    for action in &pipeline.actions {
        administrator.undo(*action).await?;
    }
    history::record(Event::ActionEnded);
    loop {
        administrator.pause(workload).await?;
        let action = pipeline.actions.choose(&mut rand::rng()).copied();
        let Some(action) = action.filter(|_| !workload.is_finishing()) else {
            break;
        };
        history::record(Event::ActionBegan(action));
        if administrator.begin(action).await? {
            administrator.pause(workload).await?;
        }
        administrator.undo(action).await?;
        history::record(Event::ActionEnded);
    }
    workload
        .state
        .with(|state| state.is_administrator_done = true);
    Ok(())
}

struct Administrator<'a> {
    connection: &'a mut Connection,
    broker: &'a Broker,
    pipeline: &'a Pipeline,
}

impl Administrator<'_> {
    async fn pause(&mut self, workload: &Workload) -> Result<(), Refusal> {
        let time = around(self.pipeline.action_time);
        self.connection.pause_long(time, workload).await
    }

    /// Returns whether the action lasts for a while.
    async fn begin(&mut self, action: Action) -> Result<bool, Refusal> {
        let sites = self.vhosts();
        let vhost = sites[rand::random_range(0..sites.len())].clone();
        let changes = match action {
            Action::Pause => {
                let queue = self.queue_ids().into_iter().choose(&mut rand::rng());
                Vec::from_iter(queue.map(pause))
            }
            Action::Purge => {
                self.purge_a_stage().await?;
                return Ok(false);
            }
            Action::Redeclare => {
                requests::send(self.connection, self.pipeline.last().0, Request::Delete).await?;
                return Ok(rand::random());
            }
            Action::RedeclareExchange => {
                let first = &self.pipeline.stages[0];
                let deletion = MetadataChange::DeleteExchange {
                    vhost: VhostName::new(first.site.vhost()),
                    exchange: first.route(Queue::Stage(0)).0.as_str().into(),
                    if_unused: false,
                };
                self.apply(vec![deletion]).await?;
                return Ok(rand::random());
            }
            Action::EditLinkOften => {
                self.edit_blocked_links().await?;
                return Ok(false);
            }
            Action::Import => {
                self.import(&vhost).await;
                return Ok(false);
            }
            Action::Policy => match rand::random_range(0..3) {
                0 => vec![small_capacity(vhost)],
                1 => self
                    .records()
                    .into_iter()
                    .map(|own| small_capacity_override(&own))
                    .collect(),
                _ => self
                    .records()
                    .into_iter()
                    .map(|own| small_capacity_argument(&own))
                    .collect(),
            },
            Action::DiskQuota => vec![MetadataChange::SetVhostLimit {
                vhost,
                name: DISK_LIMIT.into(),
                value: DISK_LIMIT_BYTES.into(),
            }],
            Action::PauseLink => self.link_pauses(true),
            Action::EditLink => self.pipeline.link_changes(rand::random_range(1..10)),
        };
        self.apply(changes).await?;
        Ok(action != Action::EditLink)
    }

    /// Purges as the management API does, which reaches every virtual host.
    async fn purge_a_stage(&mut self) -> Result<(), Refusal> {
        let stages = self.pipeline.stages();
        let queues = stages.filter_map(|stage| Some((stage.0, self.id_of(stage)?)));
        let Some((queue, id)) = queues.choose(&mut rand::rng()) else {
            return Ok(());
        };
        let (connection, queue) = (self.connection.id, Incarnation { queue, id: id.0 });
        history::record(Event::Requested(connection, queue, Request::Purge));
        requests::record_answer(connection, self.broker.purge(id).await.unwrap_or(Ok(0)))
    }

    /// Pauses the destination of a link, lets it fill up, and restarts the links again and again.
    async fn edit_blocked_links(&mut self) -> Result<(), Refusal> {
        let mut changes = Vec::from_iter(self.vhosts().into_iter().map(small_capacity));
        let stages = self.pipeline.stages();
        let links = stages.filter(|(_, stage)| stage.hop.is_some_and(Hop::is_link));
        let destinations = links.filter_map(|(queue, _)| self.id_of(self.pipeline.after(queue)?));
        changes.extend(destinations.choose(&mut rand::rng()).map(pause));
        self.apply(changes).await?;
        let sources = &self.pipeline.stages[..self.pipeline.stages.len() - 1];
        let is_remote_quorum =
            |own: &Stage| (own.site, own.kind) == (Site::Remote, StageKind::Quorum);
        let interval = if self.has_remote_quorum_buffer() {
            BUFFER_EDIT_INTERVAL
        } else if sources.iter().any(is_remote_quorum) {
            REMOTE_EDIT_INTERVAL
        } else {
            EDIT_INTERVAL
        };
        self.connection.pause(FILL_TIME).await?;
        for prefetch in 1..=EDITS {
            self.apply(self.pipeline.link_changes(prefetch)).await?;
            self.connection.pause(interval).await?;
        }
        Ok(())
    }

    fn has_remote_quorum_buffer(&self) -> bool {
        let first = &self.pipeline.stages[0];
        (first.site, first.kind) == (Site::Remote, StageKind::Exchange)
            && self.pipeline.buffer_type == "quorum"
    }

    async fn undo(&mut self, action: Action) -> Result<(), Refusal> {
        if action == Action::EditLinkOften {
            self.revert(Action::Pause).await?;
            return self.revert(Action::Policy).await;
        }
        self.revert(action).await
    }

    async fn revert(&mut self, action: Action) -> Result<(), Refusal> {
        let vhosts = self.vhosts().into_iter();
        let changes = match action {
            Action::Pause => {
                let resume = |queue| MetadataChange::SetQueuePaused {
                    queue,
                    paused: false,
                    until_ms: None,
                };
                self.queue_ids().into_iter().map(resume).collect()
            }
            Action::Redeclare => {
                let (queue, stage) = self.pipeline.last();
                return pipeline_setup::declare(self.connection, self.pipeline, queue, stage).await;
            }
            Action::RedeclareExchange => {
                let first = &self.pipeline.stages[0];
                vec![MetadataChange::DeclareExchange {
                    vhost: VhostName::new(first.site.vhost()),
                    exchange: first.route(Queue::Stage(0)).0.as_str().into(),
                    exchange_type: "fanout".into(),
                    durable: true,
                    auto_delete: false,
                    internal: false,
                    arguments: Default::default(),
                }]
            }
            Action::Policy => {
                let has_policy = |vhost: &VhostName| {
                    let metadata = self.broker.metadata();
                    let vhost = metadata.vhost(vhost);
                    vhost.is_ok_and(|own| own.policies(PolicyScope::Operator).iter().count() > 0)
                };
                let delete = |vhost| MetadataChange::DeletePolicy {
                    vhost,
                    scope: PolicyScope::Operator,
                    name: POLICY.into(),
                };
                let records = self.records();
                let of_queues = records.iter().flat_map(|own| without_small_capacity(own));
                vhosts
                    .filter(has_policy)
                    .map(delete)
                    .chain(of_queues)
                    .collect()
            }
            Action::DiskQuota => {
                let name = || DISK_LIMIT.into();
                let clear = |vhost| MetadataChange::ClearVhostLimit {
                    vhost,
                    name: name(),
                };
                vhosts.map(clear).collect()
            }
            Action::PauseLink => self.link_pauses(false),
            Action::Purge | Action::Import | Action::EditLink | Action::EditLinkOften => Vec::new(),
        };
        self.apply(changes).await
    }

    /// Leaves a shovel that has paused itself to `caretaker`: "resume a shovel only once its
    /// destination works" (`docs/reference/shovels.md`).
    fn link_pauses(&self, paused: bool) -> Vec<MetadataChange> {
        let metadata = self.broker.metadata();
        let mut changes = self.pipeline.link_pauses(paused);
        changes.retain(|change| match change {
            MetadataChange::SetParameterPaused {
                component,
                vhost,
                name,
                ..
            } => metadata
                .parameter(component, vhost, name)
                .is_none_or(|link| link.pause_cause != Some(PauseCause::DeliveryCount)),
            _ => true,
        });
        changes
    }

    async fn apply(&self, changes: Vec<MetadataChange>) -> Result<(), Refusal> {
        for change in changes {
            self.broker.apply(&change).await?;
        }
        Ok(())
    }

    async fn import(&self, vhost: &VhostName) {
        let plan = {
            let metadata = self.broker.metadata();
            let exported = Definitions::of_vhost(&metadata, vhost, &ExporterInfo::default());
            let exported = exported.expect("no virtual host is deleted");
            let plan = exported.plan_in(&metadata, vhost);
            plan.expect("an export can be imported")
        };
        if let Err(error) = self.broker.import_plan(plan, None).await {
            history::note(format!("the import has failed: {error}"));
        }
    }

    /// Returns the virtual hosts of the pipeline in this cluster.
    fn vhosts(&self) -> Vec<VhostName> {
        let sites = [Site::East, Site::West].into_iter();
        let used = sites
            .filter(|site| *site == Site::East || self.pipeline.sites().any(|own| own == *site));
        used.map(|site| VhostName::new(site.vhost())).collect()
    }

    /// Returns the stages in this cluster that are queues.
    fn queue_ids(&self) -> Vec<QueueId> {
        let stages = self.pipeline.stages();
        stages.filter_map(|own| self.id_of(own)).collect()
    }

    fn records(&self) -> Vec<Arc<QueueRecord>> {
        let (ids, metadata) = (self.queue_ids(), self.broker.metadata());
        let records = ids.into_iter().filter_map(|id| metadata.queue_by_id(id));
        records.cloned().collect()
    }

    fn id_of(&self, (queue, stage): (Queue, &Stage)) -> Option<QueueId> {
        let metadata = self.broker.metadata();
        let vhost = metadata.vhost(&VhostName::new(stage.site.vhost())).ok()?;
        let record = vhost.queue(queue.name())?;
        (stage.kind != StageKind::Stream).then_some(record.id)
    }
}

fn pause(queue: QueueId) -> MetadataChange {
    MetadataChange::SetQueuePaused {
        queue,
        paused: true,
        until_ms: None,
    }
}

fn small_capacity(vhost: VhostName) -> MetadataChange {
    MetadataChange::SetPolicy {
        vhost,
        scope: PolicyScope::Operator,
        policy: PolicyForm {
            name: POLICY.into(),
            pattern: Some("^stage-".into()),
            apply_to: Some("queues".into()),
            definition: Some(map_of([("capacity-messages", 2.into())])),
            priority: None,
            ..PolicyForm::default()
        },
    }
}

/// Half of the overrides end by themselves, long before they are undone.
fn small_capacity_override(queue: &QueueRecord) -> MetadataChange {
    let until_ms = rand::random::<bool>().then_some(0);
    MetadataChange::SetPolicy {
        vhost: queue.vhost.clone(),
        scope: PolicyScope::User,
        policy: PolicyForm::of_override(
            &queue.name,
            queue.id,
            "capacity-messages",
            2.into(),
            until_ms,
        ),
    }
}

/// The clients go on declaring the queue without this argument.
fn small_capacity_argument(queue: &QueueRecord) -> MetadataChange {
    let mut arguments = (*queue.arguments).clone();
    arguments.insert(CAPACITY_ARGUMENT, 2_i64);
    MetadataChange::SetQueueArguments {
        vhost: queue.vhost.clone(),
        queue: queue.name.clone(),
        arguments,
    }
}

/// Undoes the two functions above.
fn without_small_capacity(queue: &QueueRecord) -> Vec<MetadataChange> {
    let overrides = queue
        .additive_policies
        .iter()
        .map(|name| MetadataChange::DeletePolicy {
            vhost: queue.vhost.clone(),
            scope: PolicyScope::User,
            name: name.as_ref().into(),
        });
    let is_changed = queue.arguments.get(CAPACITY_ARGUMENT) == Some(&2_i64.into());
    let original = queue.earlier_arguments.last().filter(|_| is_changed);
    let arguments = original.map(|own| MetadataChange::SetQueueArguments {
        vhost: queue.vhost.clone(),
        queue: queue.name.clone(),
        arguments: (**own).clone(),
    });
    overrides.chain(arguments).collect()
}
