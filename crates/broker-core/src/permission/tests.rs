//! Tests of the permissions that each operation requires.

use amqp::Table;

use super::*;
use crate::metadata::{ClusterDefaults, MetadataChange, UserRecord, VhostRecord};

const USER: &str = "u";
const VHOST: &str = "v";

struct PermissionFixture {
    metadata: Metadata,
}

impl PermissionFixture {
    /// Creates metadata with one user who has these three permission patterns.
    fn with(configure: &str, write: &str, read: &str) -> Self {
        let mut stage = Self {
            metadata: Metadata::new(ClusterDefaults::default()),
        };
        stage.apply(MetadataChange::PutVhost {
            vhost: VHOST.into(),
            record: VhostRecord::default(),
        });
        stage.put_user(&[]);
        stage.apply(MetadataChange::SetPermission {
            user: USER.into(),
            vhost: VHOST.into(),
            configure: configure.into(),
            write: write.into(),
            read: read.into(),
        });
        stage.apply(MetadataChange::DeclareExchange {
            vhost: VHOST.into(),
            exchange: "x".into(),
            exchange_type: "topic".into(),
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Table::new(),
        });
        stage
    }

    fn put_user(&mut self, tags: &[&str]) {
        let UserRecord {
            password_hash,
            hashing_algorithm,
            ..
        } = UserRecord::default();
        let tags = tags.iter().map(|tag| (*tag).into()).collect();
        self.apply(MetadataChange::PutUser {
            user: USER.into(),
            password_hash,
            hashing_algorithm,
            tags,
        });
    }

    fn apply(&mut self, change: MetadataChange) {
        self.metadata.apply(&change).unwrap();
    }

    fn check_access(&self, operation: Operation<'_>) -> Result<(), String> {
        self.metadata
            .check_access(&USER.into(), &VHOST.into(), &operation)
            .map_err(|refusal| refusal.to_string())
    }

    fn check_topic_access(
        &self,
        exchange: &str,
        key: &str,
        permission: Permission,
    ) -> Result<(), String> {
        self.metadata
            .check_topic_access(
                &USER.into(),
                &VHOST.into(),
                exchange,
                key.as_bytes(),
                permission,
            )
            .map_err(|refusal| refusal.to_string())
    }
}

fn table(key: &str, value: &str) -> Table {
    [(key, value)].into_iter().collect()
}

/// Asserts that the operation requires exactly the permissions whose initials are in `needed`.
fn check_needs(operation: Operation<'_>, needed: &str) {
    for held in ["", "c", "w", "r", "cw", "cr", "wr", "cwr"] {
        let pattern = |letter| if held.contains(letter) { ".*" } else { "^$" };
        let stage = PermissionFixture::with(pattern('c'), pattern('w'), pattern('r'));
        let expected = match needed {
            "any" => !held.is_empty(),
            _ => needed.chars().all(|letter| held.contains(letter)),
        };
        assert_eq!(
            stage.check_access(operation).is_ok(),
            expected,
            "{operation:?} with {held:?}"
        );
    }
}

#[test]
fn only_an_equivalent_declaration_of_an_existing_exchange_is_a_redeclaration() {
    let metadata = PermissionFixture::with(".*", "^$", "^$").metadata;
    let redeclares = |exchange: &str, exchange_type: &str| {
        let change = MetadataChange::DeclareExchange {
            vhost: VHOST.into(),
            exchange: exchange.into(),
            exchange_type: exchange_type.into(),
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Table::new(),
        };
        metadata.redeclares_exchange(&change).ok()
    };
    assert_eq!(redeclares("x", "topic"), Some(true));
    assert_eq!(redeclares("x", "fanout"), None);
    assert_eq!(redeclares("deleted", "topic"), Some(false));
}

#[test]
fn each_operation_asks_for_its_permissions_and_no_other() {
    let none = Table::new();
    let alternate = table("alternate-exchange", "ae");
    let dead_letters = table("x-dead-letter-exchange", "");
    check_needs(
        Operation::ExchangeDeclare {
            exchange: "x",
            arguments: &none,
        },
        "c",
    );
    check_needs(
        Operation::ExchangeDeclare {
            exchange: "new",
            arguments: &alternate,
        },
        "cwr",
    );
    // The exchange exists, but may be deleted before a proposed declaration is applied.
    let declare = Operation::ExchangeDeclare {
        exchange: "x",
        arguments: &alternate,
    };
    check_needs(declare, "cwr");
    check_needs(declare.as_redeclaration(), "c");
    check_needs(Operation::ExchangeDeclarePassive { exchange: "x" }, "any");
    check_needs(Operation::ExchangeDelete { exchange: "x" }, "c");
    check_needs(
        Operation::QueueDeclare {
            queue: "q",
            arguments: &none,
        },
        "c",
    );
    check_needs(
        Operation::QueueDeclare {
            queue: "q",
            arguments: &dead_letters,
        },
        "cwr",
    );
    check_needs(Operation::QueueDeclarePassive { queue: "q" }, "any");
    check_needs(Operation::QueueDelete { queue: "q" }, "c");
    check_needs(Operation::QueueConfigure { queue: "q" }, "c");
    check_needs(Operation::QueuePause { queue: "q" }, "c");
    check_needs(Operation::QueueRead { queue: "q" }, "r");
    check_needs(Operation::Publish { exchange: "x" }, "w");
    let destination = Destination::Queue("q".into());
    check_needs(
        Operation::Bind {
            source: "x",
            destination: &destination,
        },
        "wr",
    );
    let destination = Destination::Exchange("y".into());
    check_needs(
        Operation::Bind {
            source: "x",
            destination: &destination,
        },
        "wr",
    );
}

#[test]
fn a_refusal_names_permission_resource_and_user() {
    let stage = PermissionFixture::with("^c", "^w", "^r");
    let none = Table::new();
    assert_eq!(
        stage.check_access(Operation::QueueDeclare {
            queue: "q",
            arguments: &none
        }),
        Err("configure access to queue 'q' in vhost 'v' refused for user 'u'".into())
    );
    assert_eq!(
        stage.check_access(Operation::Publish { exchange: "" }),
        Err("write access to exchange 'amq.default' in vhost 'v' refused for user 'u'".into())
    );
    assert_eq!(
        stage.check_access(Operation::QueueDeclarePassive { queue: "q" }),
        Err("configure access to queue 'q' in vhost 'v' refused for user 'u'".into())
    );
    let destination = Destination::Queue("wq".into());
    assert_eq!(
        stage.check_access(Operation::Bind {
            source: "x",
            destination: &destination
        }),
        Err("read access to exchange 'x' in vhost 'v' refused for user 'u'".into())
    );
    let dead_letters = table("x-dead-letter-exchange", "dlx");
    let stage = PermissionFixture::with(".*", "^w", ".*");
    assert_eq!(
        stage.check_access(Operation::QueueDeclare {
            queue: "q",
            arguments: &dead_letters
        }),
        Err("write access to exchange 'dlx' in vhost 'v' refused for user 'u'".into())
    );
}

#[test]
fn patterns_are_searched_anywhere_and_the_empty_one_allows_nothing() {
    assert!(
        PermissionFixture::with("pe", "", "")
            .check_access(Operation::QueueDelete { queue: "a-pe-q" })
            .is_ok()
    );
    assert!(
        PermissionFixture::with("^pe", "", "")
            .check_access(Operation::QueueDelete { queue: "a-pe-q" })
            .is_err()
    );
    assert!(
        PermissionFixture::with("", "", "")
            .check_access(Operation::QueueDelete { queue: "q" })
            .is_err()
    );
    assert!(
        PermissionFixture::with("^(?!secret)", "", "")
            .check_access(Operation::QueueDelete { queue: "q" })
            .is_ok()
    );
    assert!(
        PermissionFixture::with("^(?!secret)", "", "")
            .check_access(Operation::QueueDelete { queue: "secret" })
            .is_err()
    );
}

#[test]
fn the_default_exchange_is_matched_by_its_public_name() {
    let stage = PermissionFixture::with("", "^amq\\.default$", "");
    assert!(
        stage
            .check_access(Operation::Publish { exchange: "" })
            .is_ok()
    );
    assert!(
        stage
            .check_access(Operation::Publish { exchange: "x" })
            .is_err()
    );
}

#[test]
fn a_pattern_that_never_ends_is_a_refusal() {
    let stage = PermissionFixture::with("^(?=(a+)+$)\\1b", "", "");
    let name = "a".repeat(200);
    assert!(
        stage
            .check_access(Operation::QueueDelete { queue: &name })
            .is_err()
    );
}

#[test]
fn keys_are_asked_for_on_topic_exchanges_with_a_record_only() {
    let mut stage = PermissionFixture::with(".*", ".*", ".*");
    assert!(
        stage
            .check_topic_access("x", "other", Permission::Write)
            .is_ok()
    );
    stage.apply(MetadataChange::SetTopicPermission {
        user: USER.into(),
        vhost: VHOST.into(),
        exchange: "x".into(),
        write: "^w\\.".into(),
        read: "^r\\.".into(),
    });
    stage.apply(MetadataChange::SetTopicPermission {
        user: USER.into(),
        vhost: VHOST.into(),
        exchange: "amq.direct".into(),
        write: "".into(),
        read: "".into(),
    });
    assert!(
        stage
            .check_topic_access("x", "w.a", Permission::Write)
            .is_ok()
    );
    assert!(
        stage
            .check_topic_access("x", "r.a", Permission::Read)
            .is_ok()
    );
    assert!(
        stage
            .check_topic_access("amq.direct", "k", Permission::Write)
            .is_ok()
    );
    assert_eq!(
        stage.check_topic_access("x", "other", Permission::Write),
        Err(
            "write access to topic 'other' in exchange 'x' in vhost 'v' refused for user 'u'"
                .into()
        )
    );
    assert_eq!(
        stage.check_topic_access("x", "other", Permission::Read),
        Err(
            "read access to topic 'other' in exchange 'x' in vhost 'v' refused for user 'u'".into()
        )
    );
}

#[test]
fn variables_of_keys_stand_for_text_and_not_for_an_expression() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let (user, vhost) = (UserName::new("a.b"), VhostName::new("v+"));
    let changes = [
        MetadataChange::PutVhost {
            vhost: vhost.clone(),
            record: VhostRecord::default(),
        },
        MetadataChange::PutUser {
            user: user.clone(),
            password_hash: "".into(),
            hashing_algorithm: "".into(),
            tags: Vec::new(),
        },
        MetadataChange::SetTopicPermission {
            user: user.clone(),
            vhost: vhost.clone(),
            exchange: "amq.topic".into(),
            write: "^{vhost}-{username}\\.".into(),
            read: ".*".into(),
        },
    ];
    for change in &changes {
        metadata.apply(change).unwrap();
    }
    let may = |key: &str| {
        metadata
            .check_topic_access(
                &user,
                &vhost,
                "amq.topic",
                key.as_bytes(),
                Permission::Write,
            )
            .is_ok()
    };
    assert!(may("v+-a.b.x"));
    assert!(!may("v+-axb.x"));
    assert!(!may("vv-a.b.x"));
    let record = metadata
        .topic_permission(&user, &vhost, "amq.topic")
        .unwrap();
    assert_eq!(record.write.as_str(), "^{vhost}-{username}\\.");
}

#[test]
fn only_an_impersonator_may_set_another_user_id() {
    let mut stage = PermissionFixture::with(".*", ".*", ".*");
    let claim = |stage: &PermissionFixture, name: &str| {
        stage
            .metadata
            .check_user_id(&USER.into(), name.as_bytes())
            .map_err(|r| r.to_string())
    };
    assert_eq!(claim(&stage, "u"), Ok(()));
    assert_eq!(
        claim(&stage, "bob"),
        Err("user_id property set to 'bob' but authenticated user was 'u'".into())
    );
    stage.put_user(&["impersonator"]);
    assert_eq!(claim(&stage, "bob"), Ok(()));
}

#[test]
fn reading_the_default_dead_letters_needs_every_name_or_an_administrator() {
    let queue = crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
    let mut onward = Table::new();
    onward.insert("x-dead-letter-exchange", "x");
    let arguments = &onward;
    for (read, tags, is_allowed) in [
        (".*", "management", true),
        (".+", "management", true),
        ("^(?!payments)", "policymaker", false),
        ("^sluicemq", "monitoring", false),
        ("^sluicemq", "administrator", true),
        ("^$", "administrator", false),
    ] {
        let mut fixture = PermissionFixture::with(".*", ".*", read);
        fixture.put_user(&[tags]);
        for operation in [
            Operation::QueueRead { queue },
            Operation::QueueDeclare { queue, arguments },
        ] {
            let checked = fixture.check_access(operation);
            assert_eq!(checked.is_ok(), is_allowed, "{read} {tags} {operation:?}");
        }
        let passive = Operation::QueueDeclarePassive { queue };
        assert_eq!(fixture.check_access(passive), Ok(()));
    }
}
