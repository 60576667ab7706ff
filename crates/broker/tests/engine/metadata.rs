//! Property test: every accepted metadata change survives a checkpoint and a restart.

use std::path::Path;

use amqp::{ByteString, ShortString, Table, Value};
use broker::Broker;
use broker_core::metadata::{
    Destination, Metadata, MetadataChange, NodeId, QueueDeclaration, VhostRecord,
};
use broker_core::policy::{ApplyTo, PolicyForm, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::refusal::RefusalCode;
use broker_core::{ExchangeName, QueueName, UserName, VhostName};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::client::open_with;
use crate::disk::small_files;

const SEEDS: u64 = 8;
const CHANGES_PER_ROUND: usize = 100;

/// Depths around the limits of the stored form, of the JSON parser and of the broker.
const DEPTHS: [usize; 12] = [1, 2, 32, 33, 34, 41, 43, 64, 99, 100, 101, 126];
const FLOATS: [f64; 7] = [
    f64::NAN,
    f64::INFINITY,
    f64::NEG_INFINITY,
    f64::MAX,
    f64::MIN_POSITIVE,
    5e-324,
    -0.0,
];

/// Makes random changes. Names come from small sets, so that changes refer to each other.
struct Generator(StdRng);

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.0.random_range(0..bound)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn name(&mut self) -> &'static str {
        self.pick(&["a", "b", "\"\\\0[{", "é\u{10FFFF}"])
    }

    fn bytes(&mut self) -> Vec<u8> {
        let len = self.below(6);
        (0..len).map(|_| self.0.random::<u8>()).collect()
    }

    fn float(&mut self) -> f64 {
        match self.below(3) {
            0 => self.pick(&FLOATS),
            _ => f64::from_bits(self.0.random()),
        }
    }

    fn scalar(&mut self) -> Value {
        match self.below(8) {
            0 => Value::I64(self.0.random()),
            1 => Value::Timestamp(self.0.random()),
            2 => Value::F32(f32::from_bits(self.0.random())),
            3 => Value::F64(self.float()),
            4 => Value::LongString(ByteString::from(self.bytes())),
            5 => Value::ByteArray(ByteString::from(self.bytes())),
            6 => Value::Decimal {
                scale: self.0.random(),
                value: self.0.random(),
            },
            _ => Value::Void,
        }
    }

    /// A table with a scalar at every level. Keys need not be UTF-8 or distinct.
    fn table(&mut self) -> Table {
        let mut value = self.scalar();
        for _ in 1..self.pick(&DEPTHS) {
            value = match self.below(8) {
                0 => Value::Array(vec![self.scalar(), value]),
                _ => Value::Table(self.table_around(value)),
            };
        }
        self.table_around(value)
    }

    fn table_around(&mut self, value: Value) -> Table {
        let mut table = Table::new();
        table.push(ShortString::new(self.bytes()).unwrap(), value);
        table.push(ShortString::new(self.bytes()).unwrap(), self.scalar());
        table
    }

    fn term(&mut self) -> PolicyValue {
        let mut term = match self.below(4) {
            0 => PolicyValue::Integer(self.pick(&[i64::MIN, 0, i64::MAX])),
            1 => PolicyValue::text(self.name()),
            _ => PolicyValue::Float(self.float()),
        };
        for _ in 0..self.pick(&DEPTHS) {
            term = match self.below(2) {
                0 => PolicyValue::List(vec![PolicyValue::Null, term]),
                _ => PolicyValue::Map(vec![(self.name().into(), term)]),
            };
        }
        term
    }

    fn change(&mut self) -> MetadataChange {
        let vhost = VhostName::new(self.pick(&["/", "/", "/", "other"]));
        let name = self.name();
        let user = UserName::new(name);
        match self.below(24) {
            0 => MetadataChange::PutVhost {
                vhost,
                record: VhostRecord {
                    description: name.into(),
                    ..VhostRecord::default()
                },
            },
            1 => MetadataChange::DeleteVhost {
                vhost: VhostName::new("other"),
            },
            2 | 3 => MetadataChange::PutUser {
                user,
                password_hash: self.name().into(),
                hashing_algorithm: self.name().into(),
                tags: vec![self.name().into()],
            },
            4 => MetadataChange::DeleteUser { user },
            5 => MetadataChange::SetPermission {
                user,
                vhost,
                configure: self.name().into(),
                write: ".*".into(),
                read: "".into(),
            },
            6 => MetadataChange::SetTopicPermission {
                user,
                vhost,
                exchange: ExchangeName::new(self.name()),
                write: self.name().into(),
                read: ".*".into(),
            },
            7 => MetadataChange::SetVhostLimit {
                vhost,
                name: "max-connections".into(),
                value: PolicyValue::Integer(self.0.random()),
            },
            8 | 9 => {
                let length = PolicyValue::Integer(self.pick(&[0, i64::MAX]));
                let definition = PolicyValue::Map(vec![("max-length".into(), length)]);
                MetadataChange::SetPolicy {
                    vhost,
                    scope: self.pick(&[PolicyScope::User, PolicyScope::Operator]),
                    policy: PolicyForm {
                        priority: Some(PolicyValue::Float(self.float())),
                        ..PolicyForm::new(name, self.name(), ApplyTo::All, 0, definition)
                    },
                }
            }
            10 | 11 => MetadataChange::SetParameter {
                component: "shovel".into(),
                vhost,
                name: name.into(),
                value: self.term(),
                author: Default::default(),
                hides_passwords: false,
                pauses: false,
            },
            12 | 13 => MetadataChange::SetGlobalParameter {
                name: name.into(),
                value: self.term(),
            },
            14..=16 => MetadataChange::DeclareExchange {
                vhost,
                exchange: ExchangeName::new(name),
                exchange_type: self.pick(&["direct", "headers"]).into(),
                durable: true,
                auto_delete: false,
                internal: false,
                arguments: self.table(),
            },
            17 => MetadataChange::DeleteExchange {
                vhost,
                exchange: ExchangeName::new(name),
                if_unused: false,
            },
            18..=20 => MetadataChange::DeclareQueue(QueueDeclaration {
                vhost,
                queue: QueueName::new(name),
                server_named: false,
                durable: true,
                exclusive: false,
                auto_delete: false,
                arguments: self.table(),
                connection: None,
                user: None,
                node: NodeId::default(),
                groups: 1,
                group: None,
            }),
            _ => MetadataChange::Bind {
                vhost,
                source: ExchangeName::new(self.name()),
                destination: Destination::Queue(QueueName::new(name)),
                key: self.name().into(),
                arguments: self.table(),
                connection: None,
            },
        }
    }
}

/// A broker, and a model that gets the accepted changes without ever serializing them.
struct Run {
    broker: Broker,
    model: Metadata,
    seed: u64,
}

impl Run {
    async fn start(dir: &Path, seed: u64) -> Self {
        let broker = open_with(small_files(dir)).await;
        let model = Metadata::clone(&broker.metadata());
        Self {
            broker,
            model,
            seed,
        }
    }

    /// Returns whether the broker accepted the change.
    async fn apply(&mut self, change: &MetadataChange) -> bool {
        let seed = self.seed;
        if let Err(refusal) = self.broker.apply(change).await {
            assert_ne!(
                refusal.code(),
                RefusalCode::InternalError,
                "seed {seed}: {refusal}"
            );
            return false;
        }
        // A redeclaration that was answered without the log has not even raised the version.
        let is_unlogged = self.broker.metadata().version() == self.model.version();
        if is_unlogged && self.model.redeclaration(change).is_some() {
            return true;
        }
        if let Err(refusal) = self.model.apply(change) {
            panic!("seed {seed}: only the model refuses {change:?}: {refusal}");
        }
        true
    }

    /// Writes more than the journal holds, which forces a checkpoint of all earlier changes.
    async fn force_checkpoint(&mut self) {
        let name: Box<str> = "filler".into();
        let filler = MetadataChange::SetGlobalParameter {
            name: name.clone(),
            value: PolicyValue::text("x".repeat(16 << 10)),
        };
        for _ in 0..40 {
            assert!(self.apply(&filler).await);
        }
        assert!(
            self.apply(&MetadataChange::ClearGlobalParameter { name })
                .await
        );
    }

    fn compare(&self, when: &str) {
        let is_equal = self.broker.metadata().snapshot() == self.model.snapshot();
        assert!(
            is_equal,
            "seed {}: the metadata differs from the model {when}",
            self.seed
        );
    }

    async fn restart(self, dir: &Path) -> Self {
        self.compare("before a restart");
        let Self {
            broker,
            model,
            seed,
        } = self;
        broker.shutdown().await.unwrap();
        drop(broker);
        let broker = match Broker::open(small_files(dir)).await {
            Ok(broker) => broker,
            Err(error) => panic!("seed {seed}: {error}"),
        };
        let run = Self {
            broker,
            model,
            seed,
        };
        run.compare("after a restart");
        run
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_accepted_change_survives_a_checkpoint_and_a_restart() {
    for seed in 0..SEEDS {
        let dir = tempfile::tempdir().unwrap();
        let mut generator = Generator(StdRng::seed_from_u64(seed));
        let mut run = Run::start(dir.path(), seed).await;
        // The first restart reads the changes from a checkpoint, the second from the journal.
        for from_checkpoint in [true, false] {
            let mut accepted = 0;
            for _ in 0..CHANGES_PER_ROUND {
                accepted += usize::from(run.apply(&generator.change()).await);
            }
            assert!(
                accepted > CHANGES_PER_ROUND / 5,
                "seed {seed}: {accepted} were accepted"
            );
            if from_checkpoint {
                run.force_checkpoint().await;
            }
            run = run.restart(dir.path()).await;
        }
        run.broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_priority_of_negative_zero_ranks_the_same_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = Run::start(dir.path(), 0).await;
    for (name, priority) in [("a", -0.0), ("b", 0.0)] {
        let definition = PolicyValue::Map(vec![("max-length".into(), PolicyValue::Integer(1))]);
        let change = MetadataChange::SetPolicy {
            vhost: VhostName::new("/"),
            scope: PolicyScope::User,
            policy: PolicyForm {
                priority: Some(PolicyValue::Float(priority)),
                ..PolicyForm::new(name, "", ApplyTo::All, 0, definition)
            },
        };
        assert!(run.apply(&change).await);
    }
    run.force_checkpoint().await;
    let run = run.restart(dir.path()).await;
    run.broker.shutdown().await.unwrap();
}
