//! Tests the rule on examples, and on all orders of edits, secrets, stops and starts on three nodes.

use std::collections::{BTreeSet, HashSet};

use super::Occasion::{Edit, Start};
use super::*;
use crate::migrate;

#[derive(Clone, Debug, Default)]
struct Cluster {
    history: History,
    nodes: BTreeMap<u64, NodeRevision>,
}

impl Cluster {
    /// Three nodes have had the files `a`, and now have `b`.
    fn new() -> Self {
        let mut cluster = Self::default();
        for (files, occasion) in [('a', Start), ('b', Edit)] {
            assert!((1..=3).all(|node| cluster.reads(node, files, occasion)));
        }
        cluster
    }

    fn reads(&mut self, node: u64, files: char, occasion: Occasion) -> bool {
        self.reads_contents(node, &contents(&[files], 0), occasion)
    }

    /// Returns whether the files are in effect afterwards.
    fn reads_contents(&mut self, node: u64, contents: &Contents, occasion: Occasion) -> bool {
        let own = self.history.record(self.nodes.get(&node), contents);
        self.nodes.insert(node, own.clone());
        let is_admitted = self.history.admits((contents, &own), &self.nodes, occasion);
        if is_admitted && self.history.current() != Some(&contents.revision) {
            self.history.push(contents, &own);
        }
        is_admitted
    }
}

/// Describes files that have one letter each, and a password.
fn contents(files: &[char], secret: usize) -> Contents {
    let whole = String::from_iter(files);
    let each = files
        .iter()
        .enumerate()
        .map(|(at, own)| format!("{at}={own}"));
    let parts = [whole.clone()].into_iter().chain(each);
    Revision(format!("{whole}+{secret}")).with_parts(parts.map(Revision))
}

#[test]
fn a_node_that_was_down_applies_nothing_until_it_has_the_current_files() {
    for stale in ['a', 'b', 'x'] {
        let mut cluster = Cluster::new();
        assert!(cluster.reads(1, 'c', Edit));
        assert!(!cluster.reads(3, stale, Start), "{stale}");
        assert!(!cluster.reads(2, 'b', Start), "a majority may lag");
        assert!(!cluster.reads(4, stale, Start), "a new node");
        assert!(cluster.reads(3, 'c', Edit));
    }
}

#[test]
fn new_files_apply_with_the_first_restart_and_earlier_ones_with_a_majority() {
    for [first, second] in [[1, 2], [2, 3], [3, 1]] {
        let mut cluster = Cluster::new();
        assert!(!cluster.reads(first, 'a', Start) && !cluster.reads(first, 'a', Start));
        assert!(cluster.reads(second, 'a', Start));
        assert!(cluster.reads(second, 'c', Start));
    }
}

#[test]
fn a_revert_is_not_repeated_after_the_cluster_has_moved_on() {
    let mut cluster = Cluster::new();
    assert!(cluster.reads(1, 'a', Edit));
    assert!(cluster.reads(2, 'a', Edit) && cluster.reads(3, 'a', Edit));
    assert!(cluster.reads(1, 'b', Edit));
    assert!(!cluster.reads(2, 'a', Start) && !cluster.reads(3, 'a', Start));
}

#[test]
fn a_node_that_gets_each_change_late_undoes_none() {
    let mut cluster = Cluster::new();
    assert!(cluster.reads(1, 'c', Edit) && cluster.reads(1, 'd', Edit));
    assert!(!cluster.reads(3, 'c', Edit));
    assert!(cluster.reads(3, 'd', Edit));
}

#[test]
fn files_that_all_nodes_have_are_applied() {
    let mut cluster = Cluster::new();
    assert!(cluster.reads(1, 'c', Start));
    assert!(cluster.reads(1, 'b', Start));
}

#[test]
fn the_history_is_bounded() {
    let mut history = History::default();
    (0..2 * HISTORY_MAX).for_each(|number| {
        let contents = Revision::of(&number).into();
        history.push(&contents, &history.record(None, &contents));
    });
    assert_eq!(history.revisions.len(), HISTORY_MAX);
}

#[test]
fn a_new_secret_or_another_file_does_not_make_earlier_files_new() {
    for earlier in [contents(&['a', 'x'], 1), contents(&['a', 'y'], 0)] {
        let mut cluster = Cluster::default();
        for (files, occasion) in [(['a', 'x'], Start), (['b', 'x'], Edit)] {
            assert!((1..=3).all(|node| cluster.reads_contents(
                node,
                &contents(&files, 0),
                occasion
            )));
        }
        assert!(!cluster.reads_contents(3, &earlier, Start), "an old image");
        assert!(cluster.reads_contents(2, &earlier, Start), "a majority");
    }
}

#[test]
fn a_revert_works_with_the_records_of_release_0_4_0() {
    let history = r#"{"generation": 2, "revisions": ["a+0", "b+0"]}"#;
    let history: History = migrate::read_history(history).unwrap();
    let node = r#"{"revision": "b+0", "changed_from": 1}"#;
    let node: NodeRevision = migrate::read_node_revision(node, history.revisions()).unwrap();
    let mut cluster = Cluster {
        history,
        nodes: (1..=3).map(|number| (number, node.clone())).collect(),
    };
    assert!(!cluster.clone().reads(1, 'a', Start));
    assert!(cluster.reads(1, 'a', Edit));
}

#[test]
fn nodes_may_have_links_of_their_own_unless_they_are_stale() {
    let reads = |cluster: &mut Cluster, node, files| {
        let contents = contents(&[files], 0);
        let own = cluster.history.record(cluster.nodes.get(&node), &contents);
        let is_admitted = cluster.history.admits_own(&contents, &own);
        if is_admitted {
            cluster.history.push(&contents, &own);
        }
        cluster.nodes.insert(node, own);
        is_admitted
    };
    let mut cluster = Cluster::default();
    for (node, files) in [(1, 'a'), (2, 'm'), (1, 'b'), (2, 'n'), (1, 'c')] {
        assert!(reads(&mut cluster, node, files), "{files}");
    }
    let mut cluster = Cluster::new();
    assert!(reads(&mut cluster, 1, 'c'));
    assert!(!reads(&mut cluster, 3, 'x') && !reads(&mut cluster, 3, 'y'));
}

/// How many versions of each of two files and of the secret a node has received.
type Progress = [usize; 3];

/// Three nodes to which each version of each file and of a secret comes in order, but at any time.
#[derive(Clone, Debug)]
struct Model {
    cluster: Cluster,
    nodes: [Progress; 3],
    /// What each node has read last.
    read: [Progress; 3],
    /// The earliest versions that the files in effect can be.
    in_effect: Progress,
}

impl Model {
    /// Lets a node read its files, and checks that the cluster does not go back.
    fn read(&mut self, node: usize, occasion: Occasion, versions: [&str; 3]) {
        let letter = |item: usize, at: usize| char::from(versions[item].as_bytes()[at]);
        let own = self.nodes[node];
        let files = contents(&[letter(0, own[0]), letter(1, own[1])], own[2]);
        // Reading the same files again is no edit.
        let is_same =
            (0..3).all(|item| letter(item, own[item]) == letter(item, self.read[node][item]));
        self.read[node] = own;
        let occasion = if is_same { Start } else { occasion };
        if !self.cluster.reads_contents(node as u64, &files, occasion) {
            return;
        }
        for item in 0..3 {
            let later = &versions[item][self.in_effect[item]..];
            let ahead = later.find(letter(item, own[item]));
            self.in_effect[item] +=
                ahead.unwrap_or_else(|| panic!("{versions:?} go back: {self:?}"));
        }
    }
}

/// A node that is stopped receives any number of versions before it reads them at its start.
#[test]
fn in_no_order_of_events_does_the_cluster_return_to_files_that_nobody_has_reverted_to() {
    for versions in [
        ["abc", "x", "01"],
        ["aba", "x", "01"],
        ["ab", "xy", "01"],
        ["aba", "xy", "0"],
    ] {
        let mut first = Model {
            cluster: Cluster::default(),
            nodes: [[0; 3]; 3],
            read: [[0; 3]; 3],
            in_effect: [0; 3],
        };
        (0..3).for_each(|node| first.read(node, Start, versions));
        let last = versions.map(|own| own.len() - 1);
        let (mut open, mut seen, mut ends) = (vec![first], HashSet::new(), 0);
        while let Some(mut model) = open.pop() {
            let Cluster { history, nodes } = &model.cluster;
            let is_ahead = |own: &NodeRevision| own.changed_from == Some(history.generation);
            let sorted =
                |list: &[Revision]| BTreeSet::from_iter(list.iter().map(|own| own.0.clone()));
            // The nodes are interchangeable.
            let mut records = Vec::from_iter(
                nodes
                    .values()
                    .zip(model.nodes)
                    .map(|(own, progress)| (progress, is_ahead(own), sorted(&own.parts))),
            );
            records.sort();
            let current = history.current().map(|own| own.0.clone());
            let earlier = (sorted(&history.revisions), sorted(&history.retired));
            if !seen.insert((records, current, earlier, model.in_effect)) {
                continue;
            }
            for node in 0..3 {
                let own = model.nodes[node];
                for first in own[0]..=last[0] {
                    for second in own[1]..=last[1] {
                        for secret in own[2]..=last[2] {
                            for occasion in [Start, Edit] {
                                let mut next = model.clone();
                                next.nodes[node] = [first, second, secret];
                                next.read(node, occasion, versions);
                                open.push(next);
                            }
                        }
                    }
                }
            }
            if model.nodes == [last; 3] {
                let files = [0, 1].map(|item| char::from(versions[item].as_bytes()[last[item]]));
                let wanted = contents(&files, last[2]).revision;
                model.read(0, Start, versions);
                assert_eq!(model.cluster.history.current(), Some(&wanted), "{model:?}");
                ends += 1;
            }
        }
        assert!(ends > 0);
    }
}
