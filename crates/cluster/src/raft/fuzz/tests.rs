//! Inputs that must not stop a member. `run` panics if one does.

use super::*;

#[test]
fn mutated_frames_never_panic_a_member() {
    test_kit::mutation::check(run, &seeds(), 1_000);
}

#[test]
fn member_drops_invalid_messages_and_keeps_running() {
    let (start, first) = (id(0, 0, 0), id(1, 2, 1));
    let oversized = (2_u64.to_le_bytes(), vec![0_u8; 200]);
    let invalid = [
        append(1, 2, start, vec![batch(id(1, 2, 5))], start),
        append(1, 2, start, vec![batch(first)], id(0, 9, 50)),
        append(1, 2, id(1, 2, u64::MAX), vec![batch(first)], start),
    ];
    for input in invalid {
        assert!(!run(&input));
        assert!(run(&[input, following()].concat()));
    }
    assert!(!run(&step(2, LinkFrameKind::TimeoutNow, &(u64::MAX, true))));
    let misled_leader = [
        elected(),
        append_reply(2, AppendReply::Conflict),
        step(2, LinkFrameKind::ProposeInTerm, &oversized),
    ];
    assert!(!run(&misled_leader.concat()));
}

#[test]
fn a_leader_that_has_removed_itself_makes_no_further_change() {
    assert!(run(&leaving()));
}

/// The first step of the second change would remove the leader, and the second step would follow.
#[test]
fn a_leader_starts_no_change_during_the_joint_consensus_of_another() {
    let sets = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])];
    let (start, first, joint) = (id(0, 0, 0), id(1, 2, 1), id(1, 2, 2));
    let entries = vec![
        batch(first),
        change(joint, Membership::new_with_defaults(sets, [])),
    ];
    let input = [
        append(1, 2, start, entries, joint),
        elected(),
        vote_reply(3, Vote::new(2, 1), true),
        ask_for_voters(&[2]),
        [success(2), success(3)].concat().repeat(8),
    ];
    assert!(run(&input.concat()));
}

#[test]
fn a_candidate_gives_up_when_a_reply_names_it_in_a_later_term() {
    let input = [
        step(2, LinkFrameKind::TimeoutNow, &(1_u64, true)),
        vote_reply(3, Vote::new(7, 1), false),
        vote_reply(2, Vote::new(2, 1), true),
        ask_for_voters(&[1, 2]),
        forward_batch(2),
        forward_batch(7),
        success(2).repeat(6),
    ];
    assert!(!run(&input.concat()));
}

#[test]
fn a_snapshot_cannot_give_a_membership_entry_other_members() {
    let (start, first) = (id(0, 0, 0), id(1, 2, 1));
    let entries = vec![batch(first), change(id(1, 2, 2), members(&[1, 2]))];
    let log = append(1, 2, start, entries, start);
    for (voters, is_installed) in [([1, 2, 4], false), ([1, 2, 3], true)] {
        let membership = StoredMembership::new(Some(start), members(&voters));
        let input = [log.clone(), snapshot(first, membership)];
        assert_eq!(run(&input.concat()), is_installed);
    }
}

/// openraft infers that the membership before the last is committed.
#[test]
fn a_snapshot_replaces_a_conflicting_log_with_two_unapplied_memberships() {
    let (start, older) = (id(0, 0, 0), id(1, 2, 1));
    let entries = vec![
        change(older, members(&[1, 2, 3])),
        change(id(1, 2, 2), members(&[1, 2])),
        batch(id(1, 2, 3)),
    ];
    let membership = StoredMembership::new(Some(older), members(&[1, 2, 3]));
    let input = [
        append(1, 2, start, entries, start),
        snapshot(id(2, 3, 3), membership),
    ];
    assert!(run(&input.concat()));
}

/// Each request is valid for the log as it is when both arrive.
#[test]
fn requests_that_arrive_together_are_checked_one_after_the_other() {
    let (start, first, other) = (id(0, 0, 0), id(1, 2, 1), id(2, 3, 1));
    let mut committing = append(1, 2, start, vec![batch(first)], first);
    committing[0] |= NO_PAUSE;
    let replacing = append(2, 3, start, vec![batch(other)], other);
    assert!(run(&[committing, replacing].concat()));
}
