//! Pins the bytes of frames and control records. They were written by openraft 0.9.25's own
//! encoding, which release 0.1.0 uses, and must never be regenerated.

use storage::LogStreamId;

use super::*;
use crate::links::LinkFrameKind;
use crate::raft::control::{ControlRecord, GroupCheckpoint};
use crate::raft::network::SnapshotPiece;

fn id(index: u64) -> LogId {
    LogId::new(leader_id(300, 2), index)
}

fn leader() -> Vote {
    Vote::new_committed(301, 3)
}

/// A joint consensus with node 5 as a learner.
fn members() -> Membership {
    let voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])];
    Membership::new_with_defaults(voters, BTreeSet::from([5]))
}

fn stored_members() -> StoredMembership {
    StoredMembership::new(Some(id(7)), members())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Checks that the value has these bytes, and that they decode to a value with the same bytes.
#[track_caller]
fn check_serde<T: Serialize + DeserializeOwned>(value: &T, expected: &str) {
    let bytes = postcard::to_vec(value).unwrap();
    assert_eq!(hex(&bytes), expected);
    let decoded: T = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(hex(&postcard::to_vec(&decoded).unwrap()), expected);
}

/// As `check_serde`, for a type of openraft.
#[track_caller]
fn check<T: Encoded>(value: &T, expected: &str) {
    let bytes = encode(value).unwrap();
    assert_eq!(hex(&bytes), expected);
    let decoded: T = decode(&bytes).unwrap();
    assert_eq!(hex(&encode(&decoded).unwrap()), expected);
}

#[test]
fn appends_and_their_replies_keep_their_bytes() {
    let mut request = Append {
        vote: leader(),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    check(&request, "ad020301000000");
    let batch = Command {
        payload: Bytes::from_static(b"batch"),
        proposal: None,
    };
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(batch),
        EntryPayload::Membership(members()),
    ];
    for (log_id, payload) in (5..).map(id).zip(payloads) {
        request.entries.push(Entry { log_id, payload });
    }
    (request.prev_log_id, request.leader_commit) = (Some(id(4)), Some(id(3)));
    check(
        &request,
        "ad02030101ac02020403ac02020500ac02020601056261746368ac020207020203010203030203040501020304\
         0501ac020203",
    );
    let bytes = encode(&request).unwrap();
    let frame = Frame::write(LinkFrameKind::Append, LogStreamId(1), 1, &bytes);
    let received = decode_append(&Frame::parse(frame).unwrap()).unwrap();
    assert_eq!(encode(&received).unwrap(), bytes);

    use AppendReply::{Conflict, HigherVote, PartialSuccess, Success};
    for (reply, expected) in [
        (Ok(Success), "0000"),
        (Ok(PartialSuccess(Some(id(5)))), "000101ac020205"),
        (Ok(Conflict), "0002"),
        (Ok(HigherVote(leader())), "0003ad020301"),
        (Err(GroupStopped), "010102"),
    ] {
        check_serde(&reply, expected);
    }
}

#[test]
fn votes_and_pre_votes_keep_their_bytes() {
    let (vote, last) = (Vote::new(301, 3), Some(id(7)));
    check(&VoteRequest::new(vote, last), "ad02030001ac020207");
    let reply = Ok(VoteResponse::new(vote, last, true));
    check(&reply, "00ad0203000101ac020207");
    check(&PreVote(VoteRequest::new(vote, last)), "01ac020207ad020300");
    check(
        &PreVote(VoteResponse::new(vote, last, true)),
        "01ad02030001ac020207",
    );
}

#[test]
fn snapshots_keep_their_bytes() {
    let meta = SnapshotMeta {
        last_log_id: Some(id(9)),
        last_membership: stored_members(),
    };
    let (vote, bytes) = (leader(), Bytes::from_static(b"state"));
    check_serde(
        &SnapshotPiece::Begin { vote, meta },
        "00ad02030101ac02020901ac02020702030102030302030405010203040509543330302d4e322d39",
    );
    let chunk = SnapshotPiece::Chunk { number: 1, bytes };
    check_serde(&chunk, "0101057374617465");
    check_serde(&SnapshotPiece::End { chunks: 2 }, "0202");
    check(&Some(vote), "01ad020301");
}

#[test]
fn control_records_and_checkpoints_keep_their_bytes() {
    let leader_record = ControlRecord::Leader {
        from: 5,
        leader: id(5).leader_id,
    };
    let members_record = ControlRecord::Members {
        log_id: id(7),
        membership: members(),
    };
    let installed = ControlRecord::Installed {
        log_id: id(9),
        membership: stored_members(),
    };
    for (record, expected) in [
        (ControlRecord::Vote(leader()), "00ad020301"),
        (leader_record, "0105ac0202"),
        (ControlRecord::Blank { log_id: id(5) }, "02ac020205"),
        (members_record, "03ac020207020301020303020304050102030405"),
        (ControlRecord::Truncate { from: 9 }, "0409"),
        (
            installed,
            "05ac02020901ac020207020301020303020304050102030405",
        ),
        (ControlRecord::Behind(true), "0601"),
        (ControlRecord::Committed(id(3)), "07ac020203"),
    ] {
        check_serde(&record, expected);
    }
    check_serde(&GroupCheckpoint::default(), "00000000000000000000");
    let checkpoint = GroupCheckpoint {
        vote: Some(leader()),
        covered: Some(id(9)),
        membership: stored_members(),
        leaders: vec![(10, leader().leader_id)],
        behind: true,
        ..GroupCheckpoint::default()
    };
    let encode = |checkpoint: &GroupCheckpoint| postcard::to_vec(checkpoint).unwrap();
    let version_4 = "01ad02030101ac02020901ac020207020301020303020304050102030405010aad02030100";
    let to_hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(to_hex(&encode(&checkpoint)), format!("{version_4}0000"));
    for (version, lacking_lists) in [(3, 3), (4, 2), (5, 0)] {
        let mut stored = vec![version];
        postcard::to_extend(&checkpoint, &mut stored).unwrap();
        stored.truncate(stored.len() - lacking_lists);
        assert_eq!(
            encode(&GroupCheckpoint::read(&stored).unwrap()),
            encode(&checkpoint)
        );
    }
    let mut requests = checkpoint.requests;
    requests.record(
        id(9),
        crate::RequestId {
            node: crate::NodeId(2),
            epoch: 3,
            sequence: 4,
        },
    );
    check_serde(&ControlRecord::Requests(requests), "080102ac02090304");
}

#[test]
fn the_error_in_a_reply_is_recognized_without_decoding_it() {
    for reply in [&[1][..], &[1, 1, 0, 0xFF]] {
        let read = decode::<Result<Vote, GroupStopped>>(reply);
        assert_eq!(read, Ok(Err(GroupStopped)));
    }
}

#[test]
fn a_decoded_membership_has_every_voter_among_its_nodes() {
    let membership = Membership::from_form((vec![BTreeSet::from([1, 2])], BTreeSet::new()));
    assert_eq!(membership.to_form().1, BTreeSet::from([1, 2]));
}
