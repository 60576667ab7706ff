//! The encoding of openraft's types in frames and in control records.
//!
//! postcard is positional, so a field that a release of openraft adds would change the bytes and
//! break a rolling upgrade. openraft is therefore built without its `serde` feature, and each of
//! its types is converted to a *form* that is defined here. A form never changes.
//!
//! For a field of such a type, use `#[serde(with = "encoding")]`.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::ptr;

use bytes::Bytes;
use openraft::EntryPayload;
use postcard::ser_flavors::Flavor;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::types::{
    Append, Command, Entry, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote,
    VoteRequest, VoteResponse, leader_id,
};
use crate::format_error::FormatError;
use crate::links::{Chunks, Frame};

/// A type that is sent or stored in a fixed form.
pub(super) trait Encoded: Sized {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;
    fn from_form(form: Self::Form) -> Self;
}

pub(super) type Form<T> = <T as Encoded>::Form;

pub(super) fn encode<T: Encoded>(value: &T) -> Result<Vec<u8>, FormatError> {
    Ok(postcard::to_vec(&value.to_form())?)
}

/// Appends an encoded request to `frame`, which shares its batches instead of copying them.
pub(super) fn append_to_frame(request: &Append, frame: Chunks) -> Result<Chunks, FormatError> {
    let batches = request
        .entries
        .iter()
        .filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(command) => Some(&command.payload),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
    let batches = batches.peekable();
    let output = SharingOutput { frame, batches };
    Ok(postcard::serialize_with_flavor(&request.to_form(), output)?)
}

/// An output for postcard that recognises the next batch by its address.
struct SharingOutput<I: Iterator> {
    frame: Chunks,
    batches: Peekable<I>,
}

impl<'a, I: Iterator<Item = &'a Bytes>> Flavor for SharingOutput<I> {
    type Output = Chunks;
    type PushError = !;
    type FinalizeError = !;

    fn try_push(&mut self, byte: u8) -> Result<(), !> {
        self.frame.copy(&[byte]);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), !> {
        match self.batches.next_if(|batch| ptr::eq(&batch[..], bytes)) {
            Some(batch) => self.frame.share(batch),
            None => self.frame.copy(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> Result<Chunks, !> {
        Ok(self.frame)
    }
}

/// Decodes a value. Bytes after it are ignored.
pub(super) fn decode<T: Encoded>(bytes: &[u8]) -> Result<T, FormatError> {
    Ok(T::from_form(postcard::from_bytes(bytes)?))
}

/// Like [`decode`], but a large batch stays in the frame's buffer.
pub(super) fn decode_append(frame: &Frame) -> Result<Append, FormatError> {
    let (vote, previous, entries, commit): AppendForm<&[u8]> = postcard::from_bytes(&frame.body)?;
    let entries = entries.into_iter().map(|(log_id, payload)| {
        let payload = match payload {
            PayloadForm::Blank => PayloadForm::Blank,
            PayloadForm::Batch(batch) => PayloadForm::Batch(frame.keep(batch)),
            PayloadForm::Membership(members) => PayloadForm::Membership(members),
        };
        (log_id, payload)
    });
    Ok(Encoded::from_form((
        vote,
        previous,
        entries.collect(),
        commit,
    )))
}

pub(super) fn serialize<T: Encoded, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(to)
}

pub(super) fn deserialize<'a, T: Encoded, D: Deserializer<'a>>(from: D) -> Result<T, D::Error> {
    T::Form::deserialize(from).map(T::from_form)
}

/// The error in a reply. The bytes that follow it are not decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, thiserror::Error)]
#[error("the replica group has stopped on the other node; its log has the reason")]
pub(super) struct GroupStopped;

impl Serialize for GroupStopped {
    /// Writes openraft 0.9's encoding of `RaftError::Fatal(Fatal::Stopped)`.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (1_u8, 2_u8).serialize(to)
    }
}

impl<T: Encoded> Encoded for Result<T, GroupStopped> {
    type Form = Result<T::Form, GroupStopped>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form).map_err(|error| *error)
    }

    fn from_form(form: Self::Form) -> Self {
        form.map(T::from_form)
    }
}

impl<T: Encoded> Encoded for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Self {
        form.map(T::from_form)
    }
}

impl<T: Encoded> Encoded for Vec<T> {
    type Form = Vec<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.iter().map(T::to_form).collect()
    }

    fn from_form(form: Self::Form) -> Self {
        form.into_iter().map(T::from_form).collect()
    }
}

impl<T: Encoded> Encoded for (u64, T) {
    type Form = (u64, T::Form);

    fn to_form(&self) -> Self::Form {
        (self.0, self.1.to_form())
    }

    fn from_form((number, form): Self::Form) -> Self {
        (number, T::from_form(form))
    }
}

impl Encoded for LeaderId {
    type Form = (u64, u64);

    fn to_form(&self) -> Self::Form {
        (self.term, self.node_id)
    }

    fn from_form((term, node): Self::Form) -> Self {
        leader_id(term, node)
    }
}

impl Encoded for Vote {
    type Form = (Form<LeaderId>, bool);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.to_form(), self.committed)
    }

    fn from_form((leader, committed): Self::Form) -> Self {
        Self {
            leader_id: Encoded::from_form(leader),
            committed,
        }
    }
}

impl Encoded for LogId {
    type Form = (Form<LeaderId>, u64);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.to_form(), self.index)
    }

    fn from_form((leader, index): Self::Form) -> Self {
        Self::new(Encoded::from_form(leader), index)
    }
}

impl Encoded for Membership {
    /// The sets of voters, and all nodes including the learners.
    type Form = (Vec<BTreeSet<u64>>, BTreeSet<u64>);

    fn to_form(&self) -> Self::Form {
        let nodes = self.nodes().map(|(node, _)| *node);
        (self.get_joint_config().clone(), nodes.collect())
    }

    /// Adds voters that are missing from the nodes, because openraft relies on finding them.
    fn from_form((voters, nodes): Self::Form) -> Self {
        Self::new_with_defaults(voters, nodes)
    }
}

impl Encoded for StoredMembership {
    type Form = (Form<Option<LogId>>, Form<Membership>);

    fn to_form(&self) -> Self::Form {
        (self.log_id().to_form(), self.membership().to_form())
    }

    fn from_form((log_id, membership): Self::Form) -> Self {
        Self::new(Encoded::from_form(log_id), Encoded::from_form(membership))
    }
}

impl Encoded for SnapshotMeta {
    /// The last field is a name, which no receiver uses.
    type Form = (Form<Option<LogId>>, Form<StoredMembership>, String);

    fn to_form(&self) -> Self::Form {
        let last = self.last_log_id.to_form();
        let name = last.map(|((term, node), index)| format!("T{term}-N{node}-{index}"));
        (
            last,
            self.last_membership.to_form(),
            name.unwrap_or_default(),
        )
    }

    fn from_form((last, membership, _): Self::Form) -> Self {
        Self {
            last_log_id: Encoded::from_form(last),
            last_membership: Encoded::from_form(membership),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum PayloadForm<B = Bytes> {
    Blank,
    Batch(B),
    Membership(Form<Membership>),
}

impl Encoded for Entry {
    type Form = (Form<LogId>, PayloadForm);

    fn to_form(&self) -> Self::Form {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadForm::Blank,
            EntryPayload::Normal(command) => PayloadForm::Batch(command.payload.clone()),
            EntryPayload::Membership(members) => PayloadForm::Membership(members.to_form()),
        };
        (self.log_id.to_form(), payload)
    }

    fn from_form((log_id, payload): Self::Form) -> Self {
        let payload = match payload {
            PayloadForm::Blank => EntryPayload::Blank,
            PayloadForm::Batch(payload) => EntryPayload::Normal(Command {
                payload,
                proposal: None,
            }),
            PayloadForm::Membership(form) => EntryPayload::Membership(Encoded::from_form(form)),
        };
        Self {
            log_id: Encoded::from_form(log_id),
            payload,
        }
    }
}

/// The vote, the previous entry, the entries with batches of type `B`, and the commit index.
type AppendForm<B> = (
    Form<Vote>,
    Form<Option<LogId>>,
    Vec<(Form<LogId>, PayloadForm<B>)>,
    Form<Option<LogId>>,
);

impl Encoded for Append {
    type Form = AppendForm<Bytes>;

    fn to_form(&self) -> Self::Form {
        (
            self.vote.to_form(),
            self.prev_log_id.to_form(),
            self.entries.to_form(),
            self.leader_commit.to_form(),
        )
    }

    fn from_form((vote, previous, entries, commit): Self::Form) -> Self {
        Self {
            vote: Encoded::from_form(vote),
            prev_log_id: Encoded::from_form(previous),
            entries: Encoded::from_form(entries),
            leader_commit: Encoded::from_form(commit),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum AppendReply {
    Success,
    /// No member sends this.
    PartialSuccess(#[serde(with = "self")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "self")] Vote),
}

/// What a follower could do in an election. It follows each reply to an `Append`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Eligibility {
    /// Whether its state and its disk allow it to lead.
    pub(super) can_lead: bool,
    /// Whether it votes without asking all other members first. See `bootstrap`.
    pub(super) may_vote: bool,
}

pub(super) fn read_append_reply(
    body: &[u8],
) -> Result<(Result<AppendReply, GroupStopped>, Eligibility), FormatError> {
    Ok(postcard::from_bytes(body)?)
}

/// A pre-vote or its reply, whose fields are in another order than those of a vote.
pub(super) struct PreVote<T>(pub(super) T);

impl Encoded for PreVote<VoteRequest> {
    type Form = (Form<Option<LogId>>, Form<Vote>);

    fn to_form(&self) -> Self::Form {
        let (vote, last) = self.0.to_form();
        (last, vote)
    }

    fn from_form((last, vote): Self::Form) -> Self {
        Self(Encoded::from_form((vote, last)))
    }
}

impl Encoded for PreVote<VoteResponse> {
    type Form = (bool, Form<Vote>, Form<Option<LogId>>);

    fn to_form(&self) -> Self::Form {
        let (vote, is_granted, last) = self.0.to_form();
        (is_granted, vote, last)
    }

    fn from_form((is_granted, vote, last): Self::Form) -> Self {
        Self(Encoded::from_form((vote, is_granted, last)))
    }
}

impl Encoded for VoteRequest {
    type Form = (Form<Vote>, Form<Option<LogId>>);

    fn to_form(&self) -> Self::Form {
        (self.vote.to_form(), self.last_log_id.to_form())
    }

    fn from_form((vote, last): Self::Form) -> Self {
        Self::new(Encoded::from_form(vote), Encoded::from_form(last))
    }
}

impl Encoded for VoteResponse {
    type Form = (Form<Vote>, bool, Form<Option<LogId>>);

    fn to_form(&self) -> Self::Form {
        let last = self.last_log_id.to_form();
        (self.vote.to_form(), self.vote_granted, last)
    }

    fn from_form((vote, is_granted, last): Self::Form) -> Self {
        Self::new(Vote::from_form(vote), Encoded::from_form(last), is_granted)
    }
}

#[cfg(test)]
mod tests;
