//! Plans for the losses that need a long chain of events, which random choices rarely give.
//!
//! A scenario replaces the pipeline and the episodes of a plan. The rest stays random.

use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;

use super::choices::Choices;
use super::episodes::add_group_everywhere;
use super::{Episode, Fault, Finale, Load, Plan, Shape, Target};
use crate::environment::network::LinkFault;
use crate::environment::volume::VolumeSpeed;
use crate::pipeline::{
    Action, EXPIRES, Entrance, FILL_TIME, Hop, Pipeline, Publishing, Setting, Site, Stage,
    StageKind,
};
use crate::queues::Queue;

/// The class and method ids of `exchange.delete`.
const EXCHANGE_DELETE: &[u8] = &[0, 40, 0, 20];
/// The exchange and the routing key of a stored message of [`Queue::Backlog`], each with its length.
/// The length of its properties follows.
const BACKLOG_ROUTE: &[u8] = b"\x00\x07backlog";
/// More crashes than a low delivery limit of the other broker allows.
const CRASHES: u32 = 10;
/// A node needs less than this to start and to have its link held back.
const CRASH_INTERVAL_MS: Range<u64> = 700..1_600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// A node crashes again and again while its shovel waits with a low delivery limit.
    CrashLoop,
    /// A waiting shovel loses its source twice, and then waits for longer than that may be unused.
    ExpiringSource,
    /// A waiting shovel is sent more than it can hold.
    LargeBacklog,
    /// A request of a federation link arrives after the link has been restarted.
    LateRequest,
    /// A federation link is restarted more often than the default delivery limit allows.
    BlockedBuffer,
    /// A shovel fills a queue that dead-letters by each message's own key, as after `migrate`.
    Migration,
    /// A queue is deleted and declared again while a node with publishers is cut off.
    StaleRoute,
    /// The same, but that node is the queue's only member, and keeps leading it.
    StaleLeader,
    /// Two nodes are lost while a new replica group gets its members.
    LossWhileGrowing,
    /// A shovel waits for many consumer timeouts of a source with a low delivery limit.
    SourceTimeout,
    /// A follower receives a damaged batch, sometimes in a frame with a valid checksum.
    DamagedBatch,
    /// The leader of a queue with a single active consumer can send, but receives nothing.
    UnreachableLeader,
    /// The exchange that a shovel reads is deleted and declared again.
    ShovelledExchange,
    /// A shovel reads a stream of a broker without named offsets.
    ForeignStream,
    /// A paused leader receives a purge that its successor has already done.
    LatePurge,
    /// The segments of a running member are damaged before it delivers a backlog or sends a snapshot.
    DamagedSegments,
    /// Four to six nodes in three zones, even or not, lose each zone in turn.
    ZoneLoss,
    /// Publishers offer more than the disks of all nodes take.
    Overload,
    /// Workers and publishers without confirms meet alarms, stops during alarms, and absent nodes.
    BlockedWorkers,
    /// Dead letters find no exchange, no binding or a full target, and little space elsewhere.
    DeadLetters,
}

type Faults = Vec<(Range<Duration>, Fault)>;

/// Gives some plans a scenario.
pub(super) fn apply(plan: &mut Plan, choices: &mut Choices) {
    use Scenario::*;
    // Those whose chain of events succeeds less often weigh more.
    let anywhere = [
        (1, LateRequest),
        (1, BlockedBuffer),
        (1, Migration),
        (1, ShovelledExchange),
        (1, ForeignStream),
    ];
    let (probability, possible) = match (plan.load, plan.machines) {
        (Load::Usual, 1) => {
            let own = [
                (4, CrashLoop),
                (1, ExpiringSource),
                (1, LargeBacklog),
                (1, SourceTimeout),
            ];
            (0.3, [&own[..], &anywhere].concat())
        }
        (Load::Usual, _) if plan.finale == Finale::ForgetTwoNodes => {
            (0.2, vec![(1, LossWhileGrowing)])
        }
        (Load::Usual, _) => {
            let own = [
                (7, StaleRoute),
                (3, StaleLeader),
                (1, DamagedBatch),
                (1, UnreachableLeader),
                (2, Overload),
                (4, LatePurge),
                (4, DamagedSegments),
            ];
            (0.1, [&own[..], &anywhere].concat())
        }
        _ => return,
    };
    if !choices.chance(probability) {
        return;
    }
    let scenario = choices.weighted(&possible);
    plan.scenario = Some(scenario);
    plan.pipeline = pipeline(scenario, choices);
    if scenario == LargeBacklog {
        plan.body_bytes_max = 600_000;
        plan.queues.retain(|queue| queue.consumers() == 0);
        for settings in &mut plan.node_settings {
            settings.journal_file_bytes = 8 << 20;
        }
    }
    if scenario == DamagedSegments {
        plan.body_bytes_max = 2_000;
        for settings in &mut plan.node_settings {
            settings.journal_file_bytes = 16 << 10;
        }
    }
    if scenario == Overload {
        plan.queues = vec![Queue::Work, Queue::Backlog];
        for settings in &mut plan.node_settings {
            settings.journal_file_bytes = choices.pick(&[1, 4]) << 20;
        }
    }
    if scenario == StaleLeader {
        plan.group_size = 1;
    }
    if matches!(scenario, StaleRoute | StaleLeader) {
        // The node is stale only from the return of its links until it has caught up.
        plan.publish_interval = choices.millis(30..80);
        plan.queues.retain(|queue| queue.consumers() == 0);
    }
    if matches!(
        scenario,
        DamagedBatch | UnreachableLeader | LatePurge | DamagedSegments
    ) {
        (plan.machines, plan.groups, plan.group_size) = (3, 1, 3);
        let own = (scenario == UnreachableLeader).then_some(Queue::SingleActive);
        plan.queues = Vec::from_iter(own.into_iter().chain([Queue::Backlog]));
    }
    if let Some(faults) = faults(scenario, choices) {
        plan.fault_kinds.clear();
        if scenario != LossWhileGrowing {
            plan.finale = Finale::Nothing;
        }
        let episode = Episode {
            calm: choices.millis(300..1_500),
            target: match scenario {
                DamagedBatch | LatePurge | DamagedSegments => Target::Leader(1),
                _ => Target::QueueLeader,
            },
            faults,
        };
        // One of several leaders is likely to have neither of the two consumers.
        let count = if scenario == UnreachableLeader { 5 } else { 1 };
        plan.episodes = vec![episode; count];
    }
}

fn pipeline(scenario: Scenario, choices: &mut Choices) -> Option<Pipeline> {
    use Entrance::{DefaultExchange, Fanout, OriginalKey};
    use Setting::{Capacity, Expires, FlowControl, KeepRoute, LowDeliveryLimit, RejectPublish};
    let stage = |site, entrance, settings: &[Setting], hop| Stage {
        site,
        kind: StageKind::Quorum,
        entrance,
        settings: settings.to_vec(),
        hop,
    };
    let source = |settings| stage(Site::Remote, DefaultExchange, settings, Some(Hop::Shovel));
    let limit = choices.pick(&[Capacity, FlowControl, RejectPublish]);
    let last = |entrance| stage(Site::East, entrance, &[limit], None);
    let exchange = Stage {
        kind: StageKind::Exchange,
        ..stage(Site::Remote, Fanout, &[], Some(Hop::FederatedExchange))
    };
    let (stages, actions) = match scenario {
        Scenario::CrashLoop => (vec![source(&[LowDeliveryLimit]), last(Fanout)], vec![]),
        Scenario::ExpiringSource => (vec![source(&[Expires]), last(DefaultExchange)], vec![]),
        Scenario::LargeBacklog => (vec![source(&[]), last(DefaultExchange)], vec![]),
        Scenario::LateRequest => (vec![exchange, last(Fanout)], vec![Action::EditLink]),
        Scenario::BlockedBuffer => (vec![exchange, last(Fanout)], vec![Action::EditLinkOften]),
        Scenario::Migration => {
            let hop = choices.pick(&[Hop::Expiry, Hop::Rejection]);
            let retry = stage(Site::East, DefaultExchange, &[], Some(hop));
            let work = stage(Site::East, OriginalKey, &[], None);
            (vec![source(&[KeepRoute]), retry, work], vec![])
        }
        Scenario::ShovelledExchange => {
            let exchange = Stage {
                site: Site::West,
                hop: Some(Hop::Shovel),
                ..exchange
            };
            (
                vec![
                    exchange,
                    stage(Site::Remote, DefaultExchange, &[limit], None),
                ],
                vec![Action::RedeclareExchange],
            )
        }
        Scenario::ForeignStream => {
            let stream = Stage {
                kind: StageKind::Stream,
                ..source(&[Setting::StartAtNext, Setting::OtherProduct])
            };
            (vec![stream, last(DefaultExchange)], vec![])
        }
        Scenario::StaleRoute => {
            let only = Stage {
                kind: choices.pick(&[StageKind::Classic, StageKind::Quorum]),
                ..stage(Site::East, DefaultExchange, &[], None)
            };
            (vec![only], vec![Action::Redeclare])
        }
        Scenario::StaleLeader => (
            vec![stage(Site::East, DefaultExchange, &[], None)],
            vec![Action::Redeclare],
        ),
        Scenario::DamagedSegments => {
            let hop = choices.pick(&[
                Hop::Shovel,
                Hop::Rejection,
                Hop::Expiry,
                Hop::Transaction,
                Hop::Move,
            ]);
            let entrance = choices.pick(&[DefaultExchange, Entrance::DelayedExchange]);
            let last = choices.pick(&[
                &[][..],
                &[Capacity],
                &[Setting::Groups],
                &[Setting::DropHead],
            ]);
            (
                vec![
                    stage(Site::East, entrance, &[], Some(hop)),
                    stage(Site::East, DefaultExchange, last, None),
                ],
                vec![],
            )
        }
        Scenario::LatePurge => (
            vec![stage(Site::East, DefaultExchange, &[], None)],
            vec![Action::Purge],
        ),
        Scenario::SourceTimeout => {
            let source = source(&[LowDeliveryLimit, Setting::TimeoutReturn]);
            (
                vec![source, stage(Site::East, Fanout, &[Capacity], None)],
                vec![],
            )
        }
        Scenario::Overload
        | Scenario::BlockedWorkers
        | Scenario::DeadLetters
        | Scenario::LossWhileGrowing
        | Scenario::ZoneLoss
        | Scenario::DamagedBatch
        | Scenario::UnreachableLeader => {
            return None;
        }
    };
    Some(Pipeline {
        publishing: match scenario {
            Scenario::StaleRoute | Scenario::StaleLeader => {
                choices.pick(Publishing::value_variants())
            }
            _ => Publishing::Confirms,
        },
        stages,
        actions,
        action_time: match scenario {
            Scenario::StaleRoute | Scenario::StaleLeader => choices.millis(3_000..4_000),
            Scenario::LatePurge => choices.millis(100..400),
            _ => choices.millis(300..1_500),
        },
        link_prefetch: match scenario {
            Scenario::LargeBacklog => 1_000,
            _ => choices.pick(&[1, 5, 1_000]),
        },
        buffer_type: "quorum",
        replicas_max: 0,
    })
}

/// Returns the faults of an episode, or `None` if the plan keeps its random ones.
fn faults(scenario: Scenario, choices: &mut Choices) -> Option<Faults> {
    let seconds = Duration::from_secs;
    let blocked_until = |end| (Duration::ZERO..end, Fault::ConsumersAway);
    let mut faults = Faults::new();
    match scenario {
        Scenario::CrashLoop => {
            let interval = choices.millis(CRASH_INTERVAL_MS);
            let at = |crash| 2 * FILL_TIME + interval * crash;
            faults.extend((0..CRASHES).map(|crash| (at(crash)..at(crash), Fault::Kill(0))));
            faults.push(blocked_until(at(CRASHES)));
        }
        Scenario::ExpiringSource => {
            for at in [seconds(4), seconds(6)] {
                let reset = Fault::Network(Shape::Remote, LinkFault::Refuse);
                faults.push((at..at + Duration::from_millis(1), reset));
            }
            faults.push(blocked_until(seconds(10) + EXPIRES));
        }
        Scenario::LargeBacklog | Scenario::SourceTimeout => faults.push(blocked_until(seconds(11))),
        Scenario::DamagedBatch => {
            let (to_follower, damage) = (
                Shape::Links(vec![(0, 1)]),
                LinkFault::DamageAfter(BACKLOG_ROUTE),
            );
            faults.push((
                Duration::ZERO..seconds(1),
                Fault::Network(to_follower, damage),
            ));
        }
        Scenario::UnreachableLeader => {
            let refuse = Fault::Network(Shape::To(0), LinkFault::Refuse);
            faults.push((Duration::ZERO..seconds(3), refuse));
        }
        Scenario::LatePurge => {
            // Just longer than the other nodes wait for a silent link.
            let end = choices.millis(3_300..3_800);
            faults.push((Duration::ZERO..end, Fault::Pause(0)));
            faults.push(blocked_until(end + Duration::from_millis(300)));
        }
        Scenario::DamagedSegments => {
            let damaged_at = choices.millis(3_000..5_000);
            let later = |choices: &mut Choices| damaged_at + choices.millis(1..1_500);
            faults.push((
                damaged_at..damaged_at,
                Fault::DamagedSegments(choices.pick(&[0, 0, 2])),
            ));
            faults.push((choices.millis(0..3_000)..later(choices), Fault::Kill(1)));
            faults.push(blocked_until(later(choices)));
            if choices.chance(0.4) {
                let at = later(choices);
                faults.push((at..at, Fault::Transfer(1, 2)));
            }
        }
        Scenario::LateRequest => {
            let hold = Fault::Network(Shape::Remote, LinkFault::HoldAt(EXCHANGE_DELETE));
            faults.push((Duration::ZERO..choices.millis(2_000..6_000), hold));
        }
        Scenario::StaleRoute => {
            let shape = Shape::Split(vec![choices.number(1..3)]);
            faults.push((
                Duration::ZERO..seconds(7),
                Fault::Network(shape, LinkFault::Refuse),
            ));
        }
        Scenario::StaleLeader => {
            let partition = Fault::Network(Shape::Split(vec![0]), LinkFault::Refuse);
            faults.push((Duration::ZERO..seconds(12), partition));
        }
        Scenario::Overload => {
            let speed = VolumeSpeed {
                mb_per_s: choices.pick(&[4, 8]),
                operation_time: choices.millis(1..4),
            };
            faults.push((
                Duration::ZERO..choices.millis(5_000..15_000),
                Fault::Overload(speed),
            ));
        }
        Scenario::LossWhileGrowing => faults = add_group_everywhere(choices, 5),
        Scenario::BlockedBuffer
        | Scenario::BlockedWorkers
        | Scenario::DeadLetters
        | Scenario::Migration
        | Scenario::ZoneLoss
        | Scenario::ShovelledExchange
        | Scenario::ForeignStream => return None,
    }
    Some(faults)
}
