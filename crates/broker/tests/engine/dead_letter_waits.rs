//! A source is deleted, or gets another leader, while its dead letter waits.
//!
//! `backlogs` has the deletion during a read. The waits for a lease and for the default queue cannot
//! be prolonged from outside, so the broker's `cluster_tests` have them.

use amqp::Value;
use broker::Broker;
use broker_core::QueueName;
use tempfile::TempDir;
use test_kit::wait::until;

use crate::backlogs::{GatedDisk, two_nodes};
use crate::client::{Client, Sent, id_of, record};
use crate::disk::page_out;

struct Cluster {
    /// The first one leads the quorum queues at the start.
    brokers: Vec<Broker>,
    /// Connected to the first broker.
    client: Client,
    published: u64,
    disk: GatedDisk,
    _dir: TempDir,
}

impl Cluster {
    /// Starts two nodes with a quorum queue `source`, whose dead letters are routed to `dead`.
    async fn with_source() -> Self {
        let (dir, disk) = (tempfile::tempdir().unwrap(), GatedDisk::default());
        let brokers = two_nodes(dir.path(), &disk).await;
        let mut client = Client::connect(&brokers[0]);
        client.channel.confirm_select().unwrap();
        let mut cluster = Self {
            brokers,
            client,
            published: 0,
            disk,
            _dir: dir,
        };
        cluster.declare_source("source").await;
        cluster.transfer_to(0).await;
        cluster
    }

    async fn declare_source(&mut self, name: &str) {
        let arguments = [
            ("x-queue-type", Value::from("quorum")),
            ("x-overflow", Value::from("reject-publish")),
            ("x-dead-letter-strategy", Value::from("at-least-once")),
            ("x-dead-letter-exchange", Value::from("")),
            ("x-dead-letter-routing-key", Value::from("dead")),
        ];
        self.client.declare(name, true, &arguments).await;
    }

    /// Publishes a message whose body is the queue's name.
    async fn publish(&mut self, queue: &str) {
        self.client.publish("", queue, queue);
        self.client.channel.end_turn();
        self.published += 1;
        self.client.confirmed(self.published).await;
    }

    async fn take_unacked(&mut self, queue: &str) {
        let got = self.client.channel.get(QueueName::new(queue), false).await;
        assert!(got.unwrap().is_some());
    }

    fn reject_all(&mut self) {
        self.client.channel.nack(0, true, false).unwrap();
        self.client.channel.end_turn();
    }

    /// Rejects a new message, and waits until its queue holds it as a dead letter.
    async fn hold_dead_letter(&mut self, queue: &str) {
        self.publish(queue).await;
        self.take_unacked(queue).await;
        self.reject_all();
        self.wait_until_held(0, queue).await;
    }

    async fn wait_until_held(&self, node: usize, queue: &str) {
        let (broker, record) = (&self.brokers[node], record(&self.brokers[0], queue));
        until("the dead letter is held", || {
            let view = broker.queue_view(&record);
            view.is_some_and(|view| view.dead_letters_held.is_some())
        })
        .await;
    }

    async fn transfer_to(&self, node: usize) {
        let (broker, id) = (&self.brokers[node], id_of(&self.brokers[0], "source"));
        let leader = || self.brokers.iter().find(|broker| broker.leads_queue(id));
        until("the source has a leader", || leader().is_some()).await;
        if !broker.leads_queue(id) {
            let transfer = leader().unwrap().transfer_leader(1, node as u64 + 1);
            transfer.await.unwrap();
        }
        until("the node leads", || broker.leads_queue(id)).await;
    }

    async fn delete_source(&mut self) {
        let name = QueueName::new("source");
        let deletion = self.client.channel.delete_queue(name, false, false);
        deletion.await.unwrap();
    }

    /// Expects that `dead` gets the dead letter of `source` and no other, and stops the nodes.
    async fn expect_only(mut self, source: &str) {
        self.client.consume("dead", "c", true).await;
        let sent = self.client.take_sent(1).await;
        let is_expected = matches!(&sent[..], [Sent::Deliver { body, .. }] if body == source);
        assert!(is_expected, "{sent:?}");
        let record = record(&self.brokers[0], source);
        until("no replica of the source has it", || {
            let mut views = self.brokers.iter().map(|broker| broker.queue_view(&record));
            views.all(|view| view.is_some_and(|view| view.counts.messages() == 0))
        })
        .await;
        assert_eq!(self.client.take_sent_now(), []);
        drop(self.client);
        for broker in self.brokers {
            broker.shutdown().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the lock is the stall")]
async fn the_next_leader_sends_a_dead_letter_that_waited_for_a_read() {
    let mut cluster = Cluster::with_source().await;
    cluster.client.declare("dead", true, &[]).await;
    cluster.publish("source").await;
    page_out(&cluster.brokers[0], id_of(&cluster.brokers[0], "source"), 0).await;
    cluster.take_unacked("source").await;

    let disk = cluster.disk.clone();
    let stall = disk.gate.write();
    cluster.reject_all();
    until("a read waits", || disk.has_waiting_reads()).await;
    cluster.transfer_to(1).await;
    drop(stall);
    cluster.expect_only("source").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_sends_a_dead_letter_that_waited_for_a_target() {
    let mut cluster = Cluster::with_source().await;
    cluster.hold_dead_letter("source").await;
    cluster.transfer_to(1).await;
    cluster.wait_until_held(1, "source").await;
    cluster.client.declare("dead", true, &[]).await;
    cluster.expect_only("source").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_diverts_only_its_own_dead_letters_that_wait_for_a_target() {
    let mut cluster = Cluster::with_source().await;
    cluster.declare_source("other").await;
    cluster.hold_dead_letter("source").await;
    cluster.hold_dead_letter("other").await;
    cluster.delete_source().await;
    cluster.client.declare("dead", true, &[]).await;
    cluster.expect_only("other").await;
}
