//! Chooses a [`Pipeline`]. It leaves out only the combinations that the broker refuses, and those
//! for which the manual allows a loss that no count shows.

use std::time::Duration;

use clap::ValueEnum;

use super::choices::Choices;
use crate::pipeline::{
    Action, Entrance, Hop, Pipeline, Publishing, STAGES_MAX, Setting, Site, Stage, StageKind,
};

/// What the rest of the plan allows.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// A classic queue has one copy, so no fault may lose a node's data.
    pub(super) allows_classic: bool,
    /// The number of nodes, if a queue can have more replicas than the others.
    pub(super) more_replicas: Option<usize>,
    pub(super) action_time: Duration,
}

pub(super) fn choose(choices: &mut Choices, conditions: Conditions) -> Pipeline {
    let length = choices.weighted(&[(2, 1), (5, 2), (3, 3), (1, STAGES_MAX)]);
    let mut stages: Vec<Stage> = Vec::new();
    for at in 0..length {
        let before = stages.last();
        let site = site(choices, before);
        let hop = (at + 1 < length).then(|| hop(choices, before, site));
        let kind = kind(choices, conditions, site, before, hop);
        let mut stage = Stage {
            site,
            kind,
            entrance: entrance(choices, before, hop),
            settings: Vec::new(),
            hop,
        };
        stage.settings = settings(choices, conditions, before, &stage);
        stages.push(stage);
    }
    // Without confirms, a message that `reject-publish` refuses is lost. A commit is applied in part.
    let publishing = if stages[0].rejects() {
        Publishing::Confirms
    } else {
        use Publishing::{Close, Confirms, Transactions};
        choices.pick(&[Confirms, Confirms, Transactions, Close])
    };
    let mut pipeline = Pipeline {
        publishing,
        stages,
        actions: Vec::new(),
        action_time: conditions.action_time,
        link_prefetch: choices.pick(&[1, 5, 1_000]),
        buffer_type: if conditions.allows_classic && choices.chance(0.5) {
            "classic"
        } else {
            "quorum"
        },
        replicas_max: conditions.more_replicas.unwrap_or(0),
    };
    let probability = choices.pick(&[0.0, 0.25, 0.5]);
    let mut actions = choices.subset(Action::value_variants(), probability);
    // Alone, it happens in every run.
    if choices.chance(0.05) {
        actions = vec![Action::EditLinkOften];
    }
    actions.retain(|action| allows(&pipeline, *action));
    pipeline.actions = actions;
    pipeline
}

fn site(choices: &mut Choices, before: Option<&Stage>) -> Site {
    use Site::{East, Remote, West};
    match before.map(|own| (own.site, own.hop)) {
        None => choices.pick(&[East, East, West, Remote, Remote]),
        Some((Remote, Some(Hop::Shovel))) => choices.pick(&[East, West]),
        Some((_, Some(Hop::Shovel))) => choices.pick(&[East, West, Remote]),
        // Only the cluster runs links, so it is the downstream.
        Some((East, Some(Hop::FederatedQueue | Hop::FederatedExchange))) => West,
        Some((_, Some(Hop::FederatedQueue | Hop::FederatedExchange))) => East,
        Some((site, _)) => site,
    }
}

fn hop(choices: &mut Choices, before: Option<&Stage>, site: Site) -> Hop {
    // A federated queue draws messages only for a consumer, and not for another such link.
    let needs_consumer = before.is_some_and(|own| own.hop == Some(Hop::FederatedQueue));
    let (own, passive) = (
        usize::from(site != Site::Remote),
        usize::from(!needs_consumer),
    );
    choices.weighted(&[
        (6, Hop::Shovel),
        (2 * passive, Hop::FederatedQueue),
        (3 * usize::from(before.is_none()), Hop::FederatedExchange),
        (2 * own * passive, Hop::Expiry),
        (2 * own, Hop::Rejection),
        (2 * own, Hop::Transaction),
        (2 * own, Hop::ConfirmThenAck),
        (own * passive, Hop::Move),
    ])
}

fn kind(
    choices: &mut Choices,
    conditions: Conditions,
    site: Site,
    before: Option<&Stage>,
    hop: Option<Hop>,
) -> StageKind {
    if hop == Some(Hop::FederatedExchange) {
        return StageKind::Exchange;
    }
    let is_classic_safe = conditions.allows_classic || site == Site::Remote;
    let is_federated = before.is_some_and(|own| own.hop == Some(Hop::FederatedQueue));
    let allows_stream = hop == Some(Hop::Shovel) && !is_federated;
    choices.weighted(&[
        (4, StageKind::Quorum),
        (2 * usize::from(is_classic_safe), StageKind::Classic),
        (usize::from(allows_stream), StageKind::Stream),
    ])
}

fn entrance(choices: &mut Choices, before: Option<&Stage>, hop: Option<Hop>) -> Entrance {
    let arrives_by = before.and_then(|own| own.hop);
    if arrives_by == Some(Hop::FederatedQueue) {
        return Entrance::DefaultExchange;
    }
    let is_federated = [hop, arrives_by].contains(&Some(Hop::FederatedExchange));
    // An at-most-once dead letter misses the targets that refuse it.
    let sibling =
        usize::from(hop.is_none() && !before.is_some_and(|own| own.has(Setting::AtMostOnce)));
    let is_transactional = arrives_by == Some(Hop::Transaction);
    choices.weighted(&[
        (4 * usize::from(!is_federated), Entrance::DefaultExchange),
        (2, Entrance::Fanout),
        (
            sibling * usize::from(!is_transactional),
            Entrance::RejectingSibling,
        ),
        (sibling, Entrance::BlockingSibling),
        (
            usize::from(before.is_none() && !is_federated),
            Entrance::DelayedExchange,
        ),
    ])
}

fn settings(
    choices: &mut Choices,
    conditions: Conditions,
    before: Option<&Stage>,
    stage: &Stage,
) -> Vec<Setting> {
    match stage.kind {
        StageKind::Exchange => return Vec::new(),
        StageKind::Stream => return choices.subset(&[Setting::StartAtNext], 0.5),
        StageKind::Quorum | StageKind::Classic => {}
    }
    let is_quorum = stage.kind == StageKind::Quorum;
    let may_reject = usize::from(!before.is_some_and(|own| own.hop == Some(Hop::Transaction)));
    let dead_letters = stage.hop.is_some_and(Hop::dead_letters);
    // Each attempt that is refused would become a dead letter, and only clients do not try again.
    let is_retried = before.is_some() || stage.entrance == Entrance::DelayedExchange;
    let limit = choices.weighted(&[
        (5, None),
        (5, Some(Setting::Capacity)),
        (2, Some(Setting::FlowControl)),
        (1, Some(Setting::FlowToDisk)),
        (3 * may_reject, Some(Setting::RejectPublish)),
        (
            2 * may_reject * usize::from(!(dead_letters && is_retried)),
            Some(Setting::RejectPublishDlx),
        ),
        (1, Some(Setting::DropHead)),
    ]);
    let mut settings = Vec::from_iter(limit);
    let is_rare = |setting| (setting, 0.15);
    let possible = [
        (true, (Setting::ShortHoldTimeout, 0.4)),
        (stage.hop != Some(Hop::Expiry), (Setting::MessageTtl, 0.07)),
        (true, is_rare(Setting::Priorities)),
        (true, is_rare(Setting::DelayedRetry)),
        (is_quorum, (Setting::LowDeliveryLimit, 0.4)),
        (
            stage.hop != Some(Hop::FederatedQueue),
            is_rare(Setting::SingleActive),
        ),
        (
            is_quorum && conditions.more_replicas.is_some() && stage.site != Site::Remote,
            (Setting::MoreReplicas, 0.5),
        ),
        (
            dead_letters,
            // A classic queue has no other strategy.
            (Setting::AtMostOnce, if is_quorum { 0.4 } else { 1.0 }),
        ),
    ];
    for (is_possible, (setting, probability)) in possible {
        settings.extend((is_possible && choices.chance(probability)).then_some(setting));
    }
    if is_quorum && choices.chance(0.35) {
        use Setting::{TimeoutCancel, TimeoutClose, TimeoutReturn};
        settings.push(choices.pick(&[TimeoutClose, TimeoutCancel, TimeoutReturn]));
    }
    settings
}

fn allows(pipeline: &Pipeline, action: Action) -> bool {
    let (_, last) = pipeline.last();
    let mut hops = pipeline.stages.iter().filter_map(|stage| stage.hop);
    match action {
        // Each resume of a link that has paused itself near the limit costs a delivery.
        Action::PauseLink if pipeline.stages.iter().any(Stage::has_low_remote_limit) => false,
        Action::PauseLink | Action::EditLink | Action::EditLinkOften => hops.any(Hop::is_link),
        Action::RedeclareExchange => {
            let first = &pipeline.stages[0];
            first.kind == StageKind::Exchange && first.site != Site::Remote
        }
        // An import would declare again what the link has deleted since the export.
        Action::Import => !pipeline.has_hop(Hop::FederatedExchange),
        // A sibling hides the missing route.
        Action::Redeclare => {
            use Entrance::{DefaultExchange, DelayedExchange, Fanout};
            last.site != Site::Remote
                && matches!(last.entrance, DefaultExchange | DelayedExchange | Fanout)
        }
        _ => pipeline.sites().any(|site| site != Site::Remote),
    }
}
