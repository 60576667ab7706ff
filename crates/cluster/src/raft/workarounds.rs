//! Everything that openraft is told although it did not happen, or not yet: *forged* messages,
//! which no member sent, and *early reports* of a write or a reply.
//!
//! Each relies on behaviour of openraft 0.9.25 that its API does not promise, so the version is
//! pinned. `tests` checks that behaviour on openraft itself, and must pass before the version
//! changes. Add no further workaround.
//!
//! | Workaround | Used by | Test |
//! |---|---|---|
//! | [`forged::vote_adoption`] | `transfer` | `append_request_sets_the_vote_despite_a_lease_and_keeps_the_log` |
//! | [`forged::vote_for_nobody`] | `transfer`, `validation` | `leader_campaigns_only_after_it_has_adopted_a_vote_for_nobody` |
//! | [`forged::step_down_request`] | `non_member` | `leader_steps_down_for_a_candidate_that_does_not_exist` |
//! | [`forged::heartbeat`] | `non_member`, `inbound` | `heartbeat_commits_no_further_than_its_previous_entry`, and the next one |
//! | [`forged::unmatched_log_id`] | `non_member` | `conflicting_heartbeat_truncates_only_from_its_previous_entry` |
//! | [`forged::heartbeat_beside`] | `network` | `entries_block_heartbeats_and_are_repeated_after_a_partial_success` |
//! | [`inflight_append`] | `network` | The same, and `unanswered_entries_are_dropped_and_repeated_after_a_heartbeat_interval` |
//! | [`commit_notice`] | `network` | `commit_notice_delays_the_next_entries_which_carry_the_same_commit_index` |
//! | [`parallel_write`] | `log`, `network` | `leader_replicates_an_entry_only_after_it_is_reported_as_written`, `entry_that_is_reported_early_commits_before_it_is_written` |

pub(super) mod commit_notice;
pub(super) mod forged;
pub(super) mod inflight_append;
pub(super) mod parallel_write;

#[cfg(test)]
mod tests;
