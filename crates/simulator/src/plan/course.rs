//! What decides the clients and the faults of a run, and the cluster of the runs that are not random.

use std::collections::BTreeSet;
use std::time::Duration;

use super::aimed::AimedRun;
use super::script::ScriptRun;
use super::{Finale, Load, NodeSettings, Plan};
use crate::environment::scheduler::Jitter;
use crate::queues::Queue;

/// What the director does with the cluster.
#[derive(Debug)]
pub(crate) enum Course {
    /// It starts random clients, and runs the plan's episodes.
    Random,
    Aimed(AimedRun),
    Script(ScriptRun),
}

impl Plan {
    /// Returns whether its clients do only what the director tells them.
    pub(crate) fn has_scripted_clients(&self) -> bool {
        !matches!(self.course, Course::Random)
    }

    pub(crate) fn is_script(&self) -> bool {
        matches!(self.course, Course::Script(_))
    }

    /// Returns the plan of three nodes with one replica group, which has these queues and those in
    /// which their messages can end.
    pub(super) fn with_course(course: Course, used: &[Queue]) -> Self {
        let targets = used.iter().flat_map(|queue| queue.dead_letter_places());
        let results = used.iter().filter_map(|queue| queue.result_queue());
        let has_default = used
            .iter()
            .any(|queue| queue.needs_default_dead_letter_queue());
        let all = used
            .iter()
            .copied()
            .chain([Queue::Backlog])
            .chain(targets)
            .chain(results)
            .chain(has_default.then_some(Queue::DefaultDeadLetters));
        let mut seen = BTreeSet::new();
        let queues = Vec::from_iter(all.filter(|queue| seen.insert(*queue)));
        Self {
            machines: 3,
            zones: &[],
            groups: 1,
            group_size: 3,
            node_settings: [NodeSettings {
                workers: 0,
                commit_threads: 1,
                journal_file_bytes: 16 << 10,
            }; 3],
            jitter: Jitter {
                preemption: 0.0,
                delay_max: Duration::ZERO,
            },
            latency: Duration::from_millis(10),
            sync_time: Duration::from_millis(1),
            load: Load::Usual,
            body_bytes_max: 200,
            publish_interval: Duration::from_millis(200),
            queues,

            default_queue_bytes: None,
            pipeline: None,
            episodes: Vec::new(),
            fault_kinds: Vec::new(),
            changes_ttl: false,
            finale: Finale::Nothing,
            scenario: None,
            course,
        }
    }
}
