//! The task that submits a leader's proposals to openraft, in order.

use std::time::Duration;

use openraft::errors::{ClientWriteError, Fatal, ForwardReason};
use openraft::impls::OneshotResponder;
use tokio::sync::mpsc;

use super::pending::ProposerRequest;
use super::types::{Command, Raft, TypeConfig, leader_id};

const LEASE_POLL: Duration = Duration::from_millis(5);

/// A command that is not appended is dropped, which notifies its proposer.
pub(super) async fn run(raft: Raft, mut requests: mpsc::UnboundedReceiver<ProposerRequest>) {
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
                    if let Err(error) = append(&raft, term, &commands).await {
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
async fn append(raft: &Raft, term: u64, commands: &[Command]) -> Result<(), Fatal<TypeConfig>> {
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
        // After this, openraft has appended or refused all of them.
        raft.with_raft_state(|_| ()).await?;
        match outcome.try_recv() {
            Ok(Err(ClientWriteError::ForwardToLeader(refusal)))
                if refusal.reason == ForwardReason::LeaseExpired => {}
            _ => return Ok(()),
        }
        tokio::time::sleep(LEASE_POLL).await;
    }
}
