use std::ops::Range;

use storage::{FileId, Position};

use super::*;
use crate::raft::replay::ReplayedLog;
use crate::raft::types::LeaderId;

const STREAM: LogStreamId = LogStreamId(2);

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

/// The journal of a member whose entries 3 and 4 of term 1 were replaced in term 2.
fn journal() -> Vec<JournalPart> {
    let control = |record| {
        JournalPart::Record(
            control_stream(STREAM),
            1,
            Some(control::write(&record).expect("bytes")),
        )
    };
    let batch = |term, index| {
        JournalPart::Record(STREAM, index + 1, Some(format!("{term}.{index}").into()))
    };
    let mut parts = Vec::new();
    for (term, first, committed) in [(1, 0, 2), (2, 3, 7)] {
        let log_id = id(term, first);
        parts.push(control(ControlRecord::Truncate { from: first }));
        parts.push(control(ControlRecord::Blank { log_id }));
        parts.push(control(ControlRecord::Leader {
            from: first + 1,
            leader: log_id.leader_id,
        }));
        parts.extend((1..=4).map(|offset| batch(term, first + offset)));
        parts.push(control(ControlRecord::Committed(id(term, committed))));
    }
    parts
}

fn read(journal: &[JournalPart]) -> SalvagedLog {
    SalvagedLog::read(STREAM, None, true, journal).expect("a log")
}

fn without(lost: Range<usize>) -> SalvagedLog {
    let mut journal = journal();
    journal.splice(lost, [JournalPart::Gap]);
    read(&journal)
}

fn without_batch(index: u64) -> SalvagedLog {
    let mut journal = journal();
    for part in &mut journal {
        if matches!(part, JournalPart::Record(STREAM, own, _) if *own == index + 1) {
            *part = JournalPart::Record(STREAM, index + 1, None);
        }
    }
    read(&journal)
}

/// Returns the log as the next start reads it.
fn reopened(log: &SalvagedLog) -> RaftLogState {
    let mut replayed = ReplayedLog::new(STREAM, None).expect("a log");
    let at = Position {
        file: FileId(1),
        offset: 0,
        len: 0,
    };
    for (stream, index, payload) in log.records().expect("records") {
        if stream == STREAM {
            replayed.batch(index, payload, at).expect("a batch");
        } else {
            replayed.control(index, &payload).expect("a record");
        }
    }
    replayed.into_state()
}

fn batches(log: &RaftLogState) -> Vec<Bytes> {
    let copies = copies_of(log, LogPosition(log.last_log_id().expect("an entry")), 0);
    copies
        .iter()
        .rev()
        .filter_map(EntryCopy::batch)
        .cloned()
        .collect()
}

const ALL: [&str; 6] = ["1.1", "1.2", "2.4", "2.5", "2.6", "2.7"];

#[test]
fn no_lost_range_gives_an_entry_a_wrong_id_or_hides_the_end() {
    let (length, last) = (journal().len(), LogPosition(id(2, 7)));
    let intact = reopened(&read(&journal()));
    assert!(!intact.behind);
    for lost in (0..length).flat_map(|start| (start + 1..=length).map(move |end| start..end)) {
        let mut log = without(lost.clone());
        for (LogPosition(id), copy) in &log.copies {
            let expected = format!("{}.{}", id.leader_id.term, id.index);
            assert!(
                copy.batch().is_none_or(|batch| *batch == expected),
                "{lost:?}"
            );
        }
        assert!(
            log.report().may_lack_end || log.report().last == Some(last),
            "{lost:?}"
        );
        log.supply(copies_of(&intact, last, 0));
        assert_eq!(batches(&reopened(&log)), ALL, "{lost:?}");
        assert!(reopened(&log).behind, "a vote may be lost in {lost:?}");
    }
}

#[test]
fn a_damaged_member_supplies_another_which_then_votes_as_before() {
    let mut log = without_batch(2);
    let missing = log.missing(LogPosition(id(2, 7))).expect("an entry");
    assert!(reopened(&log).behind);
    log.supply(without_batch(1).copies(missing, 0));
    assert_eq!(batches(&reopened(&log)), ALL);
    assert!(!reopened(&log).behind);
}

#[test]
fn committed_batches_behind_a_missing_entry_are_kept_as_spares() {
    let peer = LogReport {
        covered: 8,
        ..read(&journal()).report()
    };
    let spare = without_batch(1).spare_batches(&LogReports([(2, Some(peer))].into()));
    assert_eq!(
        Vec::from_iter(spare.into_iter().map(|(_, batch)| batch)),
        ALL[1..]
    );
}

#[test]
fn a_member_that_has_cut_its_log_still_supplies_the_later_entries() {
    let (cut, mut log) = (without_batch(1), without_batch(5));
    let missing = log.missing(LogPosition(id(2, 7))).expect("an entry");
    assert!(copies_of(&reopened(&cut), missing, 0).is_empty());
    let mut spare = cut.spare_entries();
    log.supply(spare.copies(missing, 0));
    assert_eq!(batches(&reopened(&log)), ALL);
    spare.release(missing.index());
    assert!(spare.copies(missing, 0).is_empty());
}

#[test]
fn batches_before_a_missing_entry_are_found_only_if_they_have_its_leader() {
    let log = without_batch(6);
    let gap = log.missing(LogPosition(id(2, 7))).expect("an entry");
    let up_to = |index| {
        let batches = log.batches_up_to(gap.earlier_of_same_leader(index)?);
        Some(Vec::from_iter(batches.into_iter().map(|(_, batch)| batch)))
    };
    assert_eq!(up_to(6).expect("an id"), ALL[..4]);
    assert_eq!(up_to(3), Some(Vec::new()), "that entry is of term 1");
    assert_eq!([up_to(0), up_to(gap.index())], [None, None]);
}

#[test]
fn an_accepted_loss_costs_only_the_missing_entries() {
    let mut log = without_batch(5);
    log.fill(LogPosition(id(2, 7)), 10);
    assert_eq!(
        batches(&reopened(&log)),
        ["1.1", "1.2", "2.4", "2.6", "2.7"]
    );
    assert_eq!(reopened(&log).last_log_id(), Some(id(2, 9)));
}

#[test]
fn a_log_is_cut_only_if_half_of_the_voters_had_no_newer_one() {
    let intact = Some(read(&journal()).report());
    let lagging = Some(read(&journal()[..12]).report());
    let holed = Some(without_batch(5).report());
    let truncated = Some(without(12..16).report());
    let blank = Some(LogReport {
        is_behind: true,
        ..LogReport::default()
    });
    let recovered = |end: &Option<LogReport>| {
        let mut own = blank.clone()?;
        own.set_recovered_end(end.as_ref()?.whole);
        Some(own)
    };
    for (reports, expected) in [
        ([&holed, &intact, &None], true),
        ([&truncated, &intact, &lagging], true),
        ([&truncated, &intact, &blank], true),
        ([&truncated, &lagging, &None], false),
        ([&truncated, &truncated, &lagging], false),
        ([&holed, &holed, &lagging], false),
        ([&holed, &blank, &lagging], false),
        ([&holed, &recovered(&lagging), &lagging], true),
        ([&holed, &recovered(&intact), &lagging], false),
    ] {
        let reports = LogReports((1..).zip(reports.map(Clone::clone)).collect());
        assert_eq!(reports.has_all_committed(), expected, "{reports:?}");
    }
}
