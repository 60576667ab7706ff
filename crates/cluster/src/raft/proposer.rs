//! The task that submits a leader's proposals to openraft, in order.
//!
//! A near member usually has one small request in flight (`append_stream`), so a proposal that arrives
//! meanwhile cannot be sent yet. It waits here, and then shares the leader's sync with others.

use std::time::Duration;

use openraft::errors::{ClientWriteError, Fatal, ForwardReason};
use openraft::impls::OneshotResponder;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::pending::ProposerRequest;
use super::types::{Command, Raft, TypeConfig, leader_id};
use crate::staging::BATCH_LARGE_BYTES;

const LEASE_POLL: Duration = Duration::from_millis(5);
/// The longest that a proposal waits for the outcome of the previous ones.
const OUTCOME_WAIT_MAX: Duration = Duration::from_millis(3);

/// A command that is not appended is dropped, which notifies its proposer.
pub(super) async fn run(
    raft: Raft,
    mut requests: mpsc::UnboundedReceiver<ProposerRequest>,
    is_majority_near: impl Fn() -> bool,
) {
    let (mut received, mut commands) = (Vec::new(), Vec::new());
    while requests.recv_many(&mut received, usize::MAX).await > 0 {
        let mut received = received.drain(..).peekable();
        while let Some(request) = received.next() {
            match request {
                ProposerRequest::Propose(term, command) => {
                    commands.push(command);
                    if matches!(received.peek(), Some(ProposerRequest::Propose(next, _)) if *next == term)
                    {
                        continue;
                    }
                    let bytes: usize = commands.iter().map(|command| command.payload.len()).sum();
                    let awaits_outcome = bytes < BATCH_LARGE_BYTES && is_majority_near();
                    if let Err(error) = append(&raft, term, &commands, awaits_outcome).await {
                        tracing::debug!(%error, "dropped a batch: the replica group has stopped");
                    }
                    commands.clear();
                }
                ProposerRequest::Barrier(taken) => {
                    // The transfer may have timed out.
                    let _ = taken.send(());
                }
            }
        }
    }
}

/// Appends the commands if this node leads in that term. openraft refuses them while it has no
/// lease, as at the start of a term, and then they wait.
async fn append(
    raft: &Raft,
    term: u64,
    commands: &[Command],
    awaits_outcome: bool,
) -> Result<(), Fatal<TypeConfig>> {
    loop {
        let (responder, mut outcome) = OneshotResponder::new_pair();
        let mut responder = Some(responder);
        let writes = commands
            .iter()
            .map(|command| (command.clone(), responder.take()));
        let writing = raft.write_many(Vec::from_iter(writes));
        writing
            .with_leader(leader_id(term, *raft.node_id()))
            .await?;
        let outcome =
            if awaits_outcome && let Ok(known) = timeout(OUTCOME_WAIT_MAX, &mut outcome).await {
                known.ok()
            } else {
                // After this, openraft has appended or refused all of them.
                raft.with_raft_state(|_| ()).await?;
                outcome.try_recv().ok()
            };
        match outcome {
            Some(Err(ClientWriteError::ForwardToLeader(refusal)))
                if refusal.reason == ForwardReason::LeaseExpired => {}
            _ => return Ok(()),
        }
        sleep(LEASE_POLL).await;
    }
}
