//! Runs the write windows against a model of the way from staging to the outcome.
//!
//! The model has one stage with group commit, which all logs share, and then further hops in the order of arrival. Its times
//! are in µs and its rates in bytes per µs, which is MB a second.

use std::collections::VecDeque;
use std::time::Duration;

use super::{NodeLoad, SHORT_TURN_BYTES, WriteWindow};

const STEP: u64 = 25;
const TICK: u64 = 200_000;
const QUIET_INTERVAL: u64 = 5_000;
const MESSAGE_BYTES: u64 = 2_500;
const CONFIRM_WINDOW_BYTES: u64 = 1_500 * MESSAGE_BYTES;
const TURN_BYTES: u64 = 128 << 10;
/// An importer is known as a bulk publisher after this.
const BULK_BYTES: u64 = 400 << 10;
const READ_RATE: u64 = 1_500;
const FREE_BYTES: u64 = 64 << 20;
const SEEDS: std::ops::Range<u64> = 1..4;

#[derive(Clone, Copy, Debug)]
struct Pipeline {
    /// An idle stage begins its commit this long after the first write.
    gather: u64,
    /// A commit takes this long, plus its bytes at `rate`, and then up to `jitter_percent` more.
    commit: u64,
    rate: u64,
    jitter_percent: u64,
    /// Its outcomes take this long, plus its largest write at `rate` for each further hop.
    latency: u64,
    hops: u64,
    /// The stage's work to deliver stored bytes, in percent of that to store them.
    delivery_percent: u64,
}

const ONE_NODE: Pipeline = Pipeline {
    gather: 100,
    commit: 250,
    rate: 850,
    jitter_percent: 50,
    latency: 125,
    hops: 1,
    delivery_percent: 30,
};
const NEAR_NODES: Pipeline = Pipeline {
    gather: 300,
    commit: 400,
    rate: 170,
    jitter_percent: 50,
    latency: 400,
    hops: 5,
    delivery_percent: 100,
};
/// The publisher's node does not lead, so an outcome takes two round trips of 30 ms.
const DISTANT_NODES: Pipeline = Pipeline {
    gather: 3_000,
    latency: 60_000,
    ..NEAR_NODES
};
const SLOW_SYNCS: Pipeline = Pipeline {
    commit: 5_000,
    rate: 200,
    jitter_percent: 20,
    hops: 0,
    delivery_percent: 0,
    ..ONE_NODE
};
const SLOW_VOLUME: Pipeline = Pipeline {
    commit: 1_000,
    rate: 8,
    ..SLOW_SYNCS
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bound {
    None,
    LongWindow,
    ShortWindow,
}

#[derive(Clone, Copy, Debug)]
struct Load {
    importers: usize,
    /// What the importers offer together.
    offered_rate: u64,
    bound: Bound,
    time: u64,
}

const FLOOD: Load = Load {
    importers: 1,
    offered_rate: READ_RATE,
    bound: Bound::ShortWindow,
    time: 3_000_000,
};

struct Figures {
    /// The median time from a write of the quiet publisher to its outcome.
    quiet_time: f64,
    import_rate: f64,
}

/// The bytes of an import, or none for the quiet publisher, and the time of staging.
type Write = (u64, u64);

impl Pipeline {
    fn run(self, load: Load, seed: u64) -> Figures {
        let mut state = seed;
        let mut random = |bound: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % bound
        };
        let (mut window, mut positions) = (WriteWindow::default(), vec![0; load.importers]);
        let (mut waiting, mut outcomes) = (Vec::<Write>::new(), VecDeque::<(u64, Write)>::new());
        let (mut next_read, mut next_quiet, mut busy_until) = (0, 0, 0);
        let (mut staged, mut stored, mut quiet_times) = (0, 0, Vec::new());
        for now in (0..load.time).step_by(STEP as usize) {
            let clock = || Duration::from_micros(now);
            if now.is_multiple_of(TICK) {
                let node = NodeLoad {
                    is_disk_saturated: true,
                    has_quiet_publisher: load.bound == Bound::ShortWindow,
                };
                window.tick(clock(), node);
            }
            while let Some((_, (bytes, began))) = outcomes.pop_front_if(|next| next.0 <= now) {
                window.drain(bytes, clock);
                stored += bytes;
                busy_until = busy_until.max(now) + bytes * self.delivery_percent / 100 / self.rate;
                quiet_times.extend((bytes == 0).then_some(now - began));
            }
            let is_short = load.bound == Bound::ShortWindow && staged >= BULK_BYTES;
            let turn_bytes = if is_short {
                SHORT_TURN_BYTES
            } else {
                TURN_BYTES
            };
            let unconfirmed_max = load.importers as u64 * CONFIRM_WINDOW_BYTES;
            let unread = (now * load.offered_rate).min(stored + unconfirmed_max) - staged;
            let bytes = unread.min(turn_bytes) / MESSAGE_BYTES * MESSAGE_BYTES;
            if let Some(position) = positions.iter_mut().min()
                && bytes > 0
                && now >= next_read
                && (load.bound == Bound::None || window.admits(*position, FREE_BYTES))
                && (!is_short || window.admits_beside_quiet(*position))
            {
                *position = window.stage(bytes, clock);
                waiting.push((bytes, now));
                (staged, next_read) = (staged + bytes, now + bytes / READ_RATE);
            }
            if now >= next_quiet {
                waiting.push((0, now));
                next_quiet = now + random(2 * QUIET_INTERVAL);
            }
            if let Some(&(_, first)) = waiting.first()
                && now >= busy_until.max(first + self.gather)
            {
                let bytes: u64 = waiting.iter().map(|write| write.0).sum();
                let percent = 100 + random(self.jitter_percent);
                busy_until = now + (self.commit + bytes / self.rate) * percent / 100;
                let largest = waiting.iter().map(|write| write.0).fold(0, u64::max);
                let due = busy_until + self.latency + self.hops * largest / self.rate;
                outcomes.extend(waiting.drain(..).map(|write| (due, write)));
            }
        }
        quiet_times.sort_unstable();
        Figures {
            quiet_time: quiet_times[quiet_times.len() / 2] as f64,
            import_rate: stored as f64 / load.time as f64,
        }
    }

    /// Returns how many times as long the quiet publisher's writes take beside this load.
    fn slowdown(self, load: Load, seed: u64) -> f64 {
        let alone = Load {
            importers: 0,
            ..load
        };
        self.run(load, seed).quiet_time / self.run(alone, seed).quiet_time
    }

    /// Returns the import's rate over that without any window.
    fn rate_kept(self, load: Load, seed: u64) -> f64 {
        let unbounded = Load {
            bound: Bound::None,
            ..load
        };
        self.run(load, seed).import_rate / self.run(unbounded, seed).import_rate
    }
}

#[test]
fn a_quiet_publisher_waits_little_beside_an_import_that_keeps_most_of_its_rate() {
    for (pipeline, seed) in seeded([ONE_NODE, NEAR_NODES]) {
        // Real nodes are less regular, so this is below the aim of 5.
        let slowdown = pipeline.slowdown(FLOOD, seed);
        assert!(slowdown < 4.5, "{pipeline:?}, {seed}: {slowdown}");
        let kept = pipeline.rate_kept(FLOOD, seed);
        assert!(kept > 0.6, "{pipeline:?}, {seed}: {kept}");
    }
}

#[test]
fn an_import_to_distant_nodes_keeps_its_rate_beside_a_quiet_publisher() {
    // The longer run includes a new measurement of the shortest drain time.
    for (seed, time) in SEEDS.zip([3_000_000, 3_000_000, 12_000_000]) {
        let load = Load {
            offered_rate: 10,
            time,
            ..FLOOD
        };
        let rate = DISTANT_NODES.run(load, seed).import_rate;
        assert!(rate > 9.0, "{seed}: {rate}");
    }
}

#[test]
fn without_a_quiet_publisher_the_window_costs_one_or_many_importers_little() {
    for (pipeline, seed) in seeded([ONE_NODE, NEAR_NODES, SLOW_SYNCS, SLOW_VOLUME]) {
        for importers in [1, 8] {
            let load = Load {
                importers,
                bound: Bound::LongWindow,
                time: 10_000_000,
                ..FLOOD
            };
            let kept = pipeline.rate_kept(load, seed);
            assert!(kept > 0.9, "{pipeline:?}, {importers}, {seed}: {kept}");
        }
    }
}

fn seeded<const N: usize>(pipelines: [Pipeline; N]) -> impl Iterator<Item = (Pipeline, u64)> {
    let with_seeds = |pipeline| SEEDS.map(move |seed| (pipeline, seed));
    pipelines.into_iter().flat_map(with_seeds)
}
