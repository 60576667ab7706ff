//! Assigns queues to producers and consumers. Does no I/O.

use crate::options::LoadOptions;
use crate::verify::QueueShare;

/// The assignment of queues for a whole run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The names of the queues. A stream is listed once for each of its consumers.
    pub(crate) queues: Vec<String>,
    /// Each producer's targets, which it uses round-robin.
    pub(crate) producers: Vec<Vec<PublishTarget>>,
    /// The indexes of each consumer's queues.
    pub(crate) consumers: Vec<Vec<u32>>,
    /// For each queue, the messages of each producer that it receives.
    pub(crate) shares: Vec<Vec<QueueShare>>,
    /// How many queues receive each message.
    pub(crate) copies: u64,
}

/// Exchange and routing key.
pub(crate) type PublishTarget = (String, String);

impl Plan {
    pub(crate) fn of(load: &LoadOptions) -> Self {
        let plan = Self::of_queues(load);
        let readers = plan.consumers.len();
        if !load.uses_streams() || plan.queues.len() > 1 || readers < 2 {
            return plan;
        }
        // Every consumer of a stream receives every message, as if it had a queue of its own.
        Self {
            queues: vec![plan.queues[0].clone(); readers],
            consumers: assign_queues(readers, readers),
            shares: vec![plan.shares[0].clone(); readers],
            copies: readers as u64,
            producers: plan.producers,
        }
    }

    fn of_queues(load: &LoadOptions) -> Self {
        let queues = load.queue_names();
        let producers = load.publishing_channels() as usize;
        let consumers = assign_queues(queues.len(), load.consumers as usize);
        if let Some(exchange) = &load.exchange
            && !load.key_per_queue
        {
            let target = (exchange.clone(), load.routing_key_for(0));
            let whole = |producer| QueueShare {
                producer,
                offset: 0,
                stride: 1,
            };
            let shares: Vec<QueueShare> = (0..producers as u16).map(whole).collect();
            return Self {
                producers: vec![vec![target]; producers],
                consumers,
                shares: vec![shares; queues.len()],
                copies: queues.len() as u64,
                queues,
            };
        }
        let of_producers = if load.key_per_queue {
            rotate_queues(queues.len(), producers)
        } else {
            assign_queues(queues.len(), producers)
        };
        let mut shares = vec![Vec::new(); queues.len()];
        for (producer, its_queues) in of_producers.iter().enumerate() {
            for (offset, queue) in its_queues.iter().enumerate() {
                shares[*queue as usize].push(QueueShare {
                    producer: producer as u16,
                    offset: offset as u64,
                    stride: its_queues.len() as u64,
                });
            }
        }
        let target = |queue: &u32| match &load.exchange {
            Some(exchange) => (exchange.clone(), load.routing_key_for(*queue as usize)),
            None => (String::new(), queues[*queue as usize].clone()),
        };
        Self {
            producers: of_producers
                .iter()
                .map(|its_queues| its_queues.iter().map(target).collect())
                .collect(),
            consumers,
            shares,
            copies: 1,
            queues,
        }
    }

    /// Returns a producer's part of a total that is split evenly. The first producers take the
    /// remainder.
    pub(crate) fn quota(&self, total: u64, producer: usize) -> u64 {
        let producers = self.producers.len().max(1) as u64;
        total / producers + u64::from((producer as u64) < total % producers)
    }
}

/// Returns each worker's queues, so that every queue has a worker and every worker has a queue.
fn assign_queues(queues: usize, workers: usize) -> Vec<Vec<u32>> {
    let queues_of = |worker: usize| {
        if workers >= queues {
            return vec![(worker % queues) as u32];
        }
        let all = 0..queues as u32;
        all.skip(worker).step_by(workers).collect()
    };
    (0..workers).map(queues_of).collect()
}

/// Gives every worker all queues. The workers start at evenly spaced queues.
fn rotate_queues(queues: usize, workers: usize) -> Vec<Vec<u32>> {
    let queues_of = |worker: usize| {
        let mut all: Vec<u32> = (0..queues as u32).collect();
        all.rotate_left(worker * queues / workers);
        all
    };
    (0..workers).map(queues_of).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        load: LoadOptions,
    }

    fn plan(flags: &str) -> Plan {
        let words = std::iter::once("perf").chain(flags.split_whitespace());
        Plan::of(&Flags::try_parse_from(words).unwrap().load)
    }

    #[test]
    fn workers_share_queues_when_there_are_more_of_them() {
        assert_eq!(assign_queues(2, 5), [[0], [1], [0], [1], [0]]);
    }

    #[test]
    fn a_worker_has_several_queues_when_those_are_more() {
        assert_eq!(assign_queues(5, 2), [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(assign_queues(3, 0), Vec::<Vec<u32>>::new());
    }

    #[test]
    fn without_an_exchange_each_message_goes_to_one_queue() {
        let plan = plan("--queues 3 --queue q%d --producers 2 --consumers 3");
        assert_eq!(plan.copies, 1);
        assert_eq!(plan.producers[0].len(), 2);
        assert_eq!(plan.producers[0][1], (String::new(), "q3".to_owned()));
        let share = QueueShare {
            producer: 0,
            offset: 1,
            stride: 2,
        };
        assert_eq!(plan.shares[2], [share]);
        assert_eq!(plan.consumers, [[0], [1], [2]]);
    }

    #[test]
    fn with_an_exchange_each_queue_gets_every_message() {
        let plan = plan("--exchange x --queues 2 --producers 3");
        assert_eq!(plan.copies, 2);
        assert_eq!(plan.producers[2], [("x".to_owned(), "perf".to_owned())]);
        assert_eq!(plan.shares[0], plan.shares[1]);
        assert_eq!(plan.shares[0].len(), 3);
    }

    #[test]
    fn each_consumer_of_a_stream_is_checked_for_every_message() {
        let plan = plan("--queue s --queue-type stream --consumers 3");
        assert_eq!(plan.copies, 3);
        assert_eq!(plan.queues, ["s"; 3]);
        assert_eq!(plan.consumers, [[0], [1], [2]]);
        assert_eq!(plan.shares[2], plan.shares[0]);
        assert_eq!(plan.producers[0].len(), 1);
    }

    #[test]
    fn a_total_is_split_without_a_remainder_lost() {
        let plan = plan("--producers 3");
        let quotas: Vec<u64> = (0..3).map(|producer| plan.quota(11, producer)).collect();
        assert_eq!(quotas, [4, 4, 3]);
    }

    #[test]
    fn with_a_key_per_queue_every_producer_reaches_every_queue_in_turn() {
        let plan = plan("--exchange x --key-per-queue --queues 4 --producers 2");
        assert_eq!(plan.copies, 1);
        let keys: Vec<&str> = plan.producers[1]
            .iter()
            .map(|(_, key)| key.as_str())
            .collect();
        assert_eq!(keys, ["perf.3", "perf.4", "perf.1", "perf.2"]);
        let share = |producer, offset| QueueShare {
            producer,
            offset,
            stride: 4,
        };
        assert_eq!(plan.shares[0], [share(0, 0), share(1, 2)]);
    }
}
