//! An operator who runs commands one after another on random nodes, and repeats those that fail.

use std::collections::VecDeque;
use std::time::Duration;

use broker::Broker;
use broker::admin::{LossConsent, NodeMembershipError, ReplicaChangeError};
use broker_core::consequences::{Consent, Effect, Losses};
use cluster::MemberError;

use crate::environment::scheduler::now;
use crate::history::{self, Event};
use crate::node::{Node, Task};

const RETRY_AFTER: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    AddMember {
        group: u32,
        node: u64,
    },
    RemoveMember {
        group: u32,
        node: u64,
    },
    /// Replaces a member in one call. `members` are the numbers of the wanted nodes, as a bit set.
    ReplaceMember {
        group: u32,
        old: u64,
        members: u64,
    },
    Forget {
        node: u64,
        consent: LossConsent,
    },
}

impl Command {
    async fn run(self, broker: Broker) -> Result<(), String> {
        // An earlier attempt may have succeeded without an answer.
        match self {
            Self::AddMember { group, node } => {
                let added = broker.add_member(group, node).await;
                added.map_err(|error| error.to_string())
            }
            Self::ReplaceMember {
                group,
                old,
                members,
            } => {
                record_transfer(&broker, group, old);
                let members = (0..u64::from(u64::BITS)).filter(|node| members >> node & 1 == 1);
                let members = members.collect();
                let replaced = broker.set_members(group, &members).await;
                replaced.map_err(|error| error.to_string())
            }
            Self::RemoveMember { group, node } => {
                record_transfer(&broker, group, node);
                match broker.remove_member(group, node).await {
                    Err(ReplicaChangeError::Refused(MemberError::NotAMember(own)))
                        if own.0 == node =>
                    {
                        Ok(())
                    }
                    removed => removed.map_err(|error| error.to_string()),
                }
            }
            Self::Forget { node, consent } => match forget(&broker, node, consent).await {
                Err(NodeMembershipError::Unknown(_)) => Ok(()),
                Err(error) => Err(error.to_string()),
                Ok(None) => Err("queues would lose their majority".to_owned()),
                Ok(Some(())) => Ok(()),
            },
        }
    }
}

/// Forgets a node with its classic queues. `majority` says whether other queues may lose their majority.
/// Returns `None` if that is why nothing has changed.
async fn forget(
    broker: &Broker,
    node: u64,
    majority: LossConsent,
) -> Result<Option<()>, NodeMembershipError> {
    let consent = match majority {
        LossConsent::Given => Consent::Any,
        LossConsent::Withheld => {
            let mut found = broker.forget_node(node, None).await?.preview.consequences;
            found.retain(|found| !matches!(found.effect, Effect::LosesMajority { .. }));
            Consent::Shown(Losses::of(&found))
        }
    };
    Ok(broker.forget_node(node, Some(&consent)).await?.committed)
}

/// Records that the removal of a member transfers the leadership, if that member leads.
fn record_transfer(broker: &Broker, group: u32, removed: u64) {
    let mut groups = broker.queue_groups().into_iter();
    if groups.any(|own| (own.group, own.leader) == (group, Some(removed))) {
        history::record(Event::TransferRequested(group));
    }
}

#[derive(Default)]
pub(crate) struct Operator {
    commands: VecDeque<Command>,
    attempt: Option<Task<Result<(), String>>>,
    next_attempt_at: Duration,
}

impl Operator {
    pub(crate) fn push(&mut self, command: Command) {
        self.commands.push_back(command);
    }

    pub(crate) fn pending(&self) -> Option<Command> {
        self.commands.front().copied()
    }

    /// Advances the first command. Returns the node that it has removed from the cluster, if any.
    pub(super) fn tick(&mut self, nodes: &[Node]) -> Option<u64> {
        let command = self.pending()?;
        self.attempt
            .take_if(|task| !nodes.iter().any(|node| task.runs_on(node)));
        let Some(attempt) = &mut self.attempt else {
            if now() >= self.next_attempt_at {
                let node = &nodes[rand::random_range(0..nodes.len())];
                self.attempt = node.spawn(|broker| command.run(broker));
            }
            return None;
        };
        let result = attempt.take_result()?;
        history::note(format!("operator: {command:?}: {result:?}"));
        self.attempt = None;
        if result.is_err() {
            self.next_attempt_at = now() + RETRY_AFTER;
            return None;
        }
        match self.commands.pop_front()? {
            Command::Forget { node, .. } => Some(node),
            _ => None,
        }
    }
}
