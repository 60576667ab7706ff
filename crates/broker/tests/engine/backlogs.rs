//! Backlogs on a disk whose reads stall, and in many queues at once.

use std::io::{self, IoSlice};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use amqp::Value;
use broker::admin::MessageStateFilter;
use broker::{
    Broker, BrokerOptions, ClusterMember, ClusterOptions, ClusterSecret, DeclareQueue, TcpNetwork,
};
use broker_core::QueueName;
use broker_core::metadata::initial_changes;
use parking_lot::RwLock;
use storage::{Disk, DiskFile, DiskLock, RealDisk};
use test_kit::wait::until;

use crate::client::{Client, Sent, id_of, open_with, quorum, stop};
use crate::disk::{page_out, small_files};

/// A disk without a page cache, whose reads of segments wait while the gate is locked.
#[derive(Clone, Debug, Default)]
pub(crate) struct GatedDisk {
    pub(crate) gate: Arc<RwLock<()>>,
    waiting_reads: Arc<AtomicUsize>,
    read_bytes: Arc<AtomicUsize>,
    /// Whether journal files can become segments.
    has_links: bool,
    links: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct GatedFile(Arc<dyn DiskFile>, GatedDisk);

impl GatedDisk {
    pub(crate) fn has_waiting_reads(&self) -> bool {
        self.waiting_reads.load(Ordering::SeqCst) > 0
    }

    fn wrap(&self, path: &Path, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        match path.extension() {
            Some(extension) if extension == "segment" => Arc::new(GatedFile(file, self.clone())),
            _ => file,
        }
    }
}

impl Disk for GatedDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(path, RealDisk.create(path)?))
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(path, RealDisk.open(path)?))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }
    fn link(&self, file: &Path, name: &Path) -> io::Result<()> {
        if !self.has_links {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.links.fetch_add(1, Ordering::SeqCst);
        RealDisk.link(file, name)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }
    fn sync_tree(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        RealDisk.lock(path)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        RealDisk.free_bytes(dir)
    }
}

impl DiskFile for GatedFile {
    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        self.0.write_at(parts, offset)
    }
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1.waiting_reads.fetch_add(1, Ordering::SeqCst);
        let open = self.1.gate.try_read_for(Duration::from_secs(40));
        self.1.waiting_reads.fetch_sub(1, Ordering::SeqCst);
        assert!(
            open.is_some(),
            "the thread that would open the gate is reading"
        );
        let read = self.0.read_at(into, offset)?;
        self.1.read_bytes.fetch_add(read, Ordering::SeqCst);
        Ok(read)
    }
    fn link_count(&self) -> io::Result<u64> {
        self.0.link_count()
    }
    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}

fn body(number: u64) -> String {
    format!("{number:0>200}")
}

/// Publishes to the queues in turn, and waits for the confirms.
async fn fill(client: &mut Client, queues: &[String], each: u64) {
    client.channel.confirm_select().unwrap();
    for number in 0..each {
        for queue in queues {
            client.publish("", queue, &body(number));
        }
        client.channel.end_turn();
    }
    client.confirmed(each * queues.len() as u64).await;
}

const BACKLOG: u64 = 2_000;

/// Publishes `more` messages and then one to `q` while its backlog cannot be read. Returns the
/// `count` bodies that a consumer of `consumed` gets afterwards. The backlog starts with number 1.
///
/// The callers' runtime has one thread, so a read on it would stop the test.
#[allow(clippy::await_holding_lock, reason = "the lock is the stall")]
async fn publish_during_stall(
    arguments: &[(&str, Value)],
    more: u64,
    consumed: &str,
    count: u64,
) -> Vec<String> {
    let (dir, disk) = (tempfile::tempdir().unwrap(), GatedDisk::default());
    let options = || {
        let mut options = small_files(dir.path());
        options.disk = Arc::new(disk.clone());
        options
    };
    let broker = open_with(options()).await;
    let mut publisher = Client::connect(&broker);
    publisher.declare("q", true, arguments).await;
    publisher.declare("dead", true, &[]).await;
    fill(&mut publisher, &["q".to_owned()], BACKLOG).await;
    stop(broker, publisher).await;
    let broker = open_with(options()).await;
    let (mut publisher, mut consumer) = (Client::connect(&broker), Client::connect(&broker));
    assert_eq!(consumer.get("q").await.unwrap().0, body(0));

    let stall = disk.gate.write();
    consumer.consume(consumed, "c", true).await;
    fill(&mut publisher, &["q".to_owned()], more).await;
    until("a read waits", || {
        disk.waiting_reads.load(Ordering::SeqCst) > 0
    })
    .await;
    fill(&mut Client::connect(&broker), &["q".to_owned()], 1).await;
    assert_eq!(consumer.take_sent_now(), []);
    drop(stall);

    let delivered = consumer.take_sent(count as usize).await.into_iter();
    Vec::from_iter(delivered.map(|sent| match sent {
        Sent::Deliver { body, .. } => body,
        other => panic!("expected a delivery, got {other:?}"),
    }))
}

fn limited(kind: &'static str) -> [(&'static str, Value); 5] {
    [
        ("x-queue-type", Value::from(kind)),
        ("x-max-length", Value::I64(BACKLOG as i64)),
        ("x-overflow", Value::from("drop-head")),
        ("x-dead-letter-exchange", Value::from("")),
        ("x-dead-letter-routing-key", Value::from("dead")),
    ]
}

#[tokio::test]
async fn a_queue_confirms_publishes_while_its_consumer_waits_for_the_disk() {
    let bodies = publish_during_stall(&quorum(), 1, "q", BACKLOG + 1).await;
    assert!(bodies.into_iter().eq((1..BACKLOG).chain([0, 0]).map(body)));
}

#[tokio::test]
async fn a_queue_confirms_publishes_while_its_dead_letters_wait_for_the_disk() {
    for kind in ["classic", "quorum"] {
        let bodies = publish_during_stall(&limited(kind), 10, "dead", 10).await;
        assert_eq!(bodies, Vec::from_iter((1..=10).map(body)), "{kind}");
    }
}

#[tokio::test]
#[allow(clippy::await_holding_lock, reason = "the lock is the stall")]
async fn dead_letters_that_wait_for_the_disk_survive_a_purge_or_a_deletion() {
    for (kind, action) in [
        ("quorum", "purge"),
        ("quorum", "delete"),
        ("classic", "cancel"),
    ] {
        let (dir, disk) = (tempfile::tempdir().unwrap(), GatedDisk::default());
        let options = || {
            let mut options = small_files(dir.path());
            options.disk = Arc::new(disk.clone());
            options
        };
        let broker = open_with(options()).await;
        let (mut client, name) = (Client::connect(&broker), QueueName::new("q"));
        let declaration = DeclareQueue {
            queue: name.clone(),
            passive: false,
            durable: true,
            exclusive: false,
            auto_delete: action == "cancel",
            arguments: limited(kind).into_iter().collect(),
        };
        client.channel.declare_queue(declaration).await.unwrap();
        client.declare("dead", true, &[]).await;
        fill(&mut client, &["q".to_owned()], BACKLOG).await;
        stop(broker, client).await;
        let broker = open_with(options()).await;
        let (mut client, mut consumer) = (Client::connect(&broker), Client::connect(&broker));
        consumer.consume("dead", "c", true).await;
        for _ in 0..3 {
            let got = client.channel.get(name.clone(), false).await.unwrap();
            assert!(got.is_some());
        }

        let stall = disk.gate.write();
        client.channel.nack(3, true, false).unwrap();
        client.channel.end_turn();
        until("a read waits", || {
            disk.waiting_reads.load(Ordering::SeqCst) > 0
        })
        .await;
        let mut removal = Box::pin(async {
            if action == "purge" {
                let purged = client.channel.purge_queue(name).await.unwrap();
                assert_eq!(u64::from(purged), BACKLOG - 3);
            } else if action == "delete" {
                client
                    .channel
                    .delete_queue(name, false, false)
                    .await
                    .unwrap();
            } else {
                client.consume("q", "last", false).await;
                client.channel.cancel("last").await;
            }
        });
        // A removal that does not wait for the read has this long to overtake it.
        let early = tokio::time::timeout(Duration::from_millis(200), &mut removal).await;
        drop(stall);
        if early.is_err() {
            removal.await;
        }
        assert_eq!(consumer.take_sent(3).await.len(), 3, "{action}");
        let is_left = broker
            .metadata()
            .vhosts()
            .any(|own| own.queue("q").is_some());
        assert_eq!(is_left, action == "purge", "{action}");
    }
}

pub(crate) async fn two_nodes(dir: &Path, disk: &GatedDisk) -> Vec<Broker> {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let members = Vec::from_iter((1..).zip(&listeners).map(|(node, listener)| {
        let address = listener.local_addr().unwrap().to_string();
        ClusterMember { node, address }
    }));
    let opening = (1..).zip(listeners).map(|(node, listener)| {
        let mut options = BrokerOptions::new(dir.join(format!("{node}")));
        options.groups = 1;
        options.disk = Arc::new(disk.clone());
        options.cluster = Some(ClusterOptions {
            node,
            members: members.clone(),
            secret: ClusterSecret::new("secret"),
            network: Arc::new(TcpNetwork::new(listener, None)),
            force_new_cluster: false,
            group_size: 2,
            location: Default::default(),
            node_timeout: Duration::from_secs(30),
        });
        Broker::open(options)
    });
    let brokers = futures::future::try_join_all(opening).await.unwrap();
    let is_ready = |own: &Broker| own.readiness().is_ok();
    until("the nodes are ready", || brokers.iter().all(is_ready)).await;
    for change in initial_changes(&"/".into(), &"guest".into(), "".into(), "".into()) {
        // On a busy machine, only the node that is asked is sure to have applied a change.
        for broker in &brokers {
            broker.apply(&change).await.unwrap();
        }
    }
    brokers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the lock is the stall")]
async fn a_deletion_through_another_node_waits_for_dead_letters_beyond_one_call() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), GatedDisk::default());
    let brokers = two_nodes(dir.path(), &disk).await;
    let [mut client, mut consumer, mut remote] =
        [0, 0, 1].map(|at: usize| Client::connect(&brokers[at]));
    let name = QueueName::new("q");
    client.declare("q", true, &limited("classic")).await;
    client.declare("dead", true, &[]).await;
    fill(&mut client, &["q".to_owned()], BACKLOG).await;
    page_out(&brokers[0], id_of(&brokers[0], "q"), 0).await;
    consumer.consume("dead", "c", true).await;
    let got = client.channel.get(name.clone(), false).await.unwrap();
    assert!(got.is_some());

    let stall = disk.gate.write();
    client.channel.nack(1, false, false).unwrap();
    client.channel.end_turn();
    until("a read waits", || {
        disk.waiting_reads.load(Ordering::SeqCst) > 0
    })
    .await;
    let mut deletion = Box::pin(remote.channel.delete_queue(name, false, false));
    let early = tokio::time::timeout(Duration::from_secs(17), &mut deletion).await;
    drop(stall);
    assert!(early.is_err(), "{early:?}");
    deletion.await.unwrap();
    assert_eq!(consumer.take_sent(1).await.len(), 1);
    for broker in brokers {
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_length_limit_drops_nothing_that_a_consumer_awaits_from_the_disk() {
    let bodies = publish_during_stall(&limited("classic"), 10, "q", BACKLOG + 10).await;
    let expected = (1..BACKLOG).chain(0..10).chain([0]);
    assert!(bodies.into_iter().eq(expected.map(body)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlogs_in_many_queues_that_are_flushed_from_several_files_at_once_survive_in_order() {
    const EACH: u64 = 30;
    let dir = tempfile::tempdir().unwrap();
    let options = || {
        let mut options = BrokerOptions::new(dir.path());
        let storage = &mut options.storage;
        (storage.journal_file_bytes, storage.journal_bytes_kept) = (256 << 10, 512 << 10);
        storage.journal_bytes_max = 1 << 20;
        options
    };
    let broker = open_with(options()).await;
    let mut client = Client::connect(&broker);
    let queues = Vec::from_iter((0..300).map(|nth| format!("q{nth}")));
    for queue in &queues {
        client.declare(queue, true, &quorum()).await;
    }
    fill(&mut client, &queues, EACH).await;
    stop(broker, client).await;

    let broker = open_with(options()).await;
    let mut client = Client::connect(&broker);
    for queue in &queues {
        assert_eq!(
            client.drain(queue).await,
            Vec::from_iter((0..EACH).map(body)),
            "{queue}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_reads_the_files_of_a_queue_about_once() {
    const COUNT: u64 = 12_000;
    const PER_RECORD: u64 = 200;
    for has_links in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let disk = GatedDisk {
            has_links,
            ..GatedDisk::default()
        };
        let mut options = small_files(dir.path());
        options.disk = Arc::new(disk.clone());
        let storage = &mut options.storage;
        (storage.journal_file_bytes, storage.journal_bytes_max) = (1 << 20, 4 << 20);
        let broker = open_with(options).await;
        let mut client = Client::connect(&broker);
        client.declare("q", true, &quorum()).await;
        client.channel.confirm_select().unwrap();
        for number in 0..COUNT {
            client.publish("", "q", &body(number));
            if (number + 1).is_multiple_of(PER_RECORD) {
                client.channel.end_turn();
                client.confirmed(number + 1).await;
            }
        }
        until("a journal file has become a segment", || {
            !has_links || disk.links.load(Ordering::SeqCst) > 0
        })
        .await;
        let queue = id_of(&broker, "q");
        page_out(&broker, queue, 1 << 20).await;

        let before = disk.read_bytes.load(Ordering::SeqCst);
        let mut reader = broker.message_reader(queue);
        let bodies = broker
            .list_messages(queue, MessageStateFilter::All, 0, 0, usize::MAX)
            .into_iter()
            .map(|listed| reader.load(listed).with_view(|view| view.body.to_vec()));
        assert!(bodies.eq((0..COUNT).map(|number| Some(body(number).into_bytes()))));
        drop(reader);
        let read_bytes = disk.read_bytes.load(Ordering::SeqCst) - before;
        let body_bytes = COUNT as usize * body(0).len();
        assert!(
            (body_bytes / 4..body_bytes * 3).contains(&read_bytes),
            "{read_bytes} bytes were read for {body_bytes}, has_links={has_links}"
        );
        stop(broker, client).await;
    }
}
