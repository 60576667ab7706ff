//! Tests that every setting reaches the crate that uses it.

use super::*;

#[test]
fn the_defaults_of_the_settings_are_those_of_the_crates() {
    let settings = Settings::default();
    assert_eq!(auth_policy(&settings), AuthPolicy::default());
    assert_eq!(quorum_defaults(&settings), core::QuorumDefaults::default());

    let (wired, default) = (amqp_options(&settings), AmqpServerOptions::default());
    assert_eq!(wired.frame_max, default.frame_max);
    assert_eq!(wired.channel_max, default.channel_max);
    assert_eq!(wired.heartbeat_s, default.heartbeat_s);
    assert_eq!(wired.max_message_size, default.max_message_size);
    assert_eq!(wired.connections_max, default.connections_max);
    assert_eq!(wired.handshake_timeout, default.handshake_timeout);
    assert_eq!(wired.refusal_delay, default.refusal_delay);
    assert_eq!(wired.identity.product, default.identity.product);

    let wired = broker_options(&settings);
    let default = BrokerOptions::new("data");
    assert_eq!(wired.data_dir, default.data_dir);
    assert_eq!(wired.groups, default.groups);
    assert_eq!(wired.scrub_interval, default.scrub_interval);
    assert_eq!(wired.scrub_bytes_per_second, default.scrub_bytes_per_second);
    assert_eq!(wired.defaults, default.defaults);
    assert_eq!(
        wired.storage.journal_file_bytes,
        default.storage.journal_file_bytes
    );
    assert_eq!(
        wired.storage.journal_bytes_max,
        default.storage.journal_bytes_max
    );
    assert_eq!(wired.storage.segment_bytes, default.storage.segment_bytes);
    assert_eq!(
        wired.storage.record_bytes_max,
        default.storage.record_bytes_max
    );
}

fn with(key: &str, value: &str) -> Settings {
    let assignment = settings::Assignment::Set(format!("{key}={value}"));
    let sources = settings::Sources {
        assignments: vec![assignment],
        ..Default::default()
    };
    settings::load(&sources).expect("valid settings").settings
}

/// The source text of the program tests and the cluster tests.
const PROGRAM: &str = include_str!("../../tests/program/main.rs");
const RELOAD: &str = include_str!("../../tests/program/reload.rs");
const MIGRATION: &str = include_str!("../../tests/program/migration.rs");
const COMPATIBILITY: &str = include_str!("../../tests/program/compatibility.rs");
const TLS: &str = include_str!("../../tests/program/tls.rs");
const SHOVELS: &str = include_str!("../../../../integration-tests/clients/shovels.rs");
const FEDERATION: &str = include_str!("../../../../integration-tests/clients/federation.rs");
const POLICY_FILES: &str = include_str!("../../../../integration-tests/clients/policy_files.rs");
const LINK_ACCESS: &str = include_str!("../../../../integration-tests/clients/link_access.rs");
const PROXY: &str = include_str!("../../../../integration-tests/clients/proxy_protocol.rs");
const HTTP_BACKEND: &str = include_str!("../../../../integration-tests/clients/http_backend.rs");
const AUDIT: &str = include_str!("../../../../integration-tests/clients/audit.rs");
const LINKS: &str = include_str!("../../../../integration-tests/cluster/link_security.rs");
const MEMBERS: &str = include_str!("../../../../integration-tests/cluster/replicas.rs");
const RESIZE: &str = include_str!("../../../../integration-tests/cluster/resize.rs");
const SILENT_NODE: &str = include_str!("../../../../integration-tests/cluster/silent_node.rs");
const MEMBERSHIP: &str = include_str!("../../../../integration-tests/cluster/membership.rs");

/// Keys that take effect only together with others, or that bypass `wiring`. Each is listed with
/// the file and name of the test that covers it.
const COVERED_BY: &[(&str, &str, &str)] = &[
    (
        "cluster.target_nodes_file",
        RESIZE,
        "the_cluster_follows_its_file_from_five_nodes_to_three_and_back",
    ),
    (
        "cluster.target_size",
        COMPATIBILITY,
        "a_node_that_is_alone_does_not_reach_a_target_size_of_three",
    ),
    (
        "compatibility.rabbitmq",
        COMPATIBILITY,
        "the_switch_removes_the_timeout_of_classic_queues_without_a_restart",
    ),
    (
        "listeners.additional_amqp",
        MIGRATION,
        "every_listener_of_the_file_is_opened",
    ),
    (
        "listeners.additional_amqps",
        MIGRATION,
        "every_listener_of_the_file_is_opened",
    ),
    (
        "limits.vhost_defaults",
        MIGRATION,
        "virtual_hosts_get_the_default_limits",
    ),
    (
        "auth.default_user_tags",
        MIGRATION,
        "the_first_user_gets_the_tags_and_permissions_of_the_file",
    ),
    (
        "auth.default_configure_permission",
        MIGRATION,
        "the_first_user_gets_the_tags_and_permissions_of_the_file",
    ),
    (
        "auth.default_write_permission",
        MIGRATION,
        "the_first_user_gets_the_tags_and_permissions_of_the_file",
    ),
    (
        "auth.default_read_permission",
        MIGRATION,
        "the_first_user_gets_the_tags_and_permissions_of_the_file",
    ),
    (
        "listeners.amqp",
        PROGRAM,
        "a_taken_port_ends_the_start_and_leaves_the_directory_usable",
    ),
    (
        "listeners.management",
        PROGRAM,
        "the_ready_line_says_off_for_listeners_that_are_off",
    ),
    (
        "listeners.metrics",
        PROGRAM,
        "the_ready_line_says_off_for_listeners_that_are_off",
    ),
    (
        "listeners.amqps",
        TLS,
        "amqp_and_http_are_served_over_tls_and_shown_as_such",
    ),
    (
        "listeners.management_tls",
        TLS,
        "amqp_and_http_are_served_over_tls_and_shown_as_such",
    ),
    (
        "tls.client_certificates",
        TLS,
        "a_certificate_of_another_authority_is_refused_and_required_ones_are_required",
    ),
    (
        "definitions.path",
        RELOAD,
        "definitions_are_imported_once_for_each_content",
    ),
    (
        "definitions.skip_if_unchanged",
        RELOAD,
        "a_file_of_definitions_is_imported_again_when_that_is_asked_for",
    ),
    (
        "proxy_protocol.listeners",
        PROXY,
        "the_address_from_a_trusted_proxy_decides_the_loopback_rule_and_is_listed",
    ),
    (
        "proxy_protocol.trusted_sources",
        PROXY,
        "another_source_connects_directly_and_its_header_is_refused",
    ),
    (
        "auth.backends",
        HTTP_BACKEND,
        "the_service_decides_logins_and_amqp_permissions",
    ),
    (
        "audit.file",
        AUDIT,
        "actions_are_recorded_with_their_actor_and_without_secrets",
    ),
    (
        "audit.event_exchange",
        AUDIT,
        "an_imported_binding_creates_the_event_exchange_unless_that_is_turned_off",
    ),
    (
        "audit.event_exchange_for_all_users",
        AUDIT,
        "the_event_exchange_needs_a_monitoring_tag_unless_it_is_open_to_all_users",
    ),
    (
        "shovels.path",
        SHOVELS,
        "a_configured_shovel_verifies_tls_reads_its_secret_and_follows_the_file",
    ),
    (
        "policymaker_links.allowed_addresses",
        LINK_ACCESS,
        "settings_restrict_the_addresses_and_tls_files_of_a_policymakers_link",
    ),
    (
        "policymaker_links.tls_directory",
        LINK_ACCESS,
        "settings_restrict_the_addresses_and_tls_files_of_a_policymakers_link",
    ),
    (
        "federation.path",
        FEDERATION,
        "a_queue_takes_from_a_configured_upstream_only_for_a_waiting_consumer",
    ),
    (
        "policies.start_with_last_good",
        POLICY_FILES,
        "a_node_can_start_with_its_last_good_files",
    ),
    (
        "policies.path",
        RELOAD,
        "a_policy_file_applies_to_live_queues_when_it_changes_and_is_read_only_over_http",
    ),
    (
        "log.level",
        PROGRAM,
        "hup_reloads_the_log_level_and_survives_an_invalid_file",
    ),
    (
        "log.format",
        PROGRAM,
        "every_log_line_is_an_object_when_json_is_asked_for",
    ),
    (
        "listeners.cluster",
        MEMBERSHIP,
        "a_cluster_of_one_grows_to_three_that_outlive_the_first",
    ),
    (
        "cluster.node",
        MEMBERSHIP,
        "a_cluster_of_one_grows_to_three_that_outlive_the_first",
    ),
    (
        "cluster.nodes",
        MEMBERSHIP,
        "a_cluster_of_one_grows_to_three_that_outlive_the_first",
    ),
    (
        "cluster.secret",
        LINKS,
        "a_node_with_another_secret_is_refused",
    ),
    (
        "cluster.secret_file",
        LINKS,
        "the_secret_is_changed_node_by_node",
    ),
    (
        "cluster.previous_secret",
        LINKS,
        "the_secret_is_changed_node_by_node",
    ),
    (
        "cluster.previous_secret_file",
        LINKS,
        "the_secret_is_changed_node_by_node",
    ),
    ("cluster.tls", LINKS, "nodes_use_tls_and_refuse_other_peers"),
    (
        "cluster.group_size",
        MEMBERS,
        "a_cluster_may_be_larger_than_its_groups",
    ),
    (
        "cluster.node_timeout",
        SILENT_NODE,
        "the_epoch_of_a_silent_node_ends_after_the_node_timeout",
    ),
];

/// Returns the options of both kinds of TLS listener, after adding the certificate and key that
/// they require.
fn tls_with_files(settings: &Settings) -> [Option<(Option<String>, TlsOptions)>; 2] {
    let mut settings = settings.clone();
    settings.listeners.management_tls = Listen::AllInterfaces(0);
    for file in [
        &mut settings.tls.certificate,
        &mut settings.tls.private_key,
        &mut settings.management_tls.certificate,
        &mut settings.management_tls.private_key,
    ] {
        file.get_or_insert_with(|| "file".into());
    }
    // The `Debug` output of the options hides the password, so it is returned separately.
    [tls_options(&settings), https_options(&settings)]
        .map(|options| options.map(|options| (options.key_password.clone(), options)))
}

/// Returns all options that are passed to the broker's components, as one string.
fn wired_options(settings: &Settings) -> String {
    let first = first_user(settings, |_| None).expect("no variables");
    let auth = auth_policy(settings);
    let (handle, _) = management::reload_channel();
    let broker = broker_options(settings);
    let audit_file = crate::audit_outputs::file_options(settings, "file".as_ref());
    let audit = (
        audit_file.bytes_max,
        audit_file.files_kept,
        crate::audit_outputs::event_vhost(settings, &first),
    );
    format!(
        "{:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {audit:?}",
        amqp_options(settings),
        {
            let options = management_options(settings, &[], handle.clone());
            (
                (options.path_prefix, options.metrics_per_object),
                options.hashing_algorithm,
                (
                    options.metrics_need_login,
                    options.metrics_trusted_addresses,
                    options.cors.allow_origins,
                    options.cors.max_age_s,
                ),
                tls_with_files(settings),
            )
        },
        (auth.mechanisms, auth.loopback_users, auth.anonymous),
        (first.user, first.password, first.vhost),
        (
            broker.data_dir,
            broker.storage,
            broker.scrub_interval,
            broker.scrub_bytes_per_second,
            broker.groups,
            node_location(settings),
            broker.defaults
        ),
        (flow_options(settings, Some(1 << 40)), broker.flow_policy),
        (
            quorum_defaults(settings),
            // The delay settings take effect only if delayed retry is enabled.
            quorum_defaults(&Settings {
                quorum: settings::Quorum {
                    delayed_retry_type: settings::DelayedRetry::All,
                    ..settings.quorum.clone()
                },
                ..settings.clone()
            }),
        ),
        (
            login_from(settings),
            // The SAN type and index take effect only if the login uses a subject alternative name.
            login_from(&Settings {
                tls: settings::Tls {
                    login_from: settings::LoginFrom::SubjectAlternativeName,
                    ..settings.tls.clone()
                },
                ..settings.clone()
            })
        ),
        node_name(settings),
        settings.node.product,
        management_options(settings, &[], handle).product_name,
    )
}

/// Returns whether the key is in a section that `auth` reads itself, and its code reads the field.
fn is_read_by_auth(key: &str) -> bool {
    let sources: &[&str] = match key.split('.').next() {
        Some("auth_cache") => &["chain.rs", "chain/cache.rs", "chain/supervisor.rs"],
        Some("auth_http") => &["backend/http.rs"],
        Some("auth_ldap") => &[
            "backend/ldap.rs",
            "backend/ldap/connection.rs",
            "backend/ldap/groups.rs",
            "backend/ldap/servers.rs",
        ],
        _ => &[],
    };
    let field = &key[key.rfind('.').unwrap_or_default()..];
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../auth/src");
    let read = |name: &&str| std::fs::read_to_string(directory.join(name)).expect("a source file");
    sources.iter().map(read).any(|code| code.contains(field))
}

#[test]
fn every_key_has_an_effect() {
    let plain = wired_options(&Settings::default());
    let tried = crate::reload::tests::NON_DEFAULT_VALUES;
    for key in settings::key_names() {
        let second = tried.iter().find(|(tried, _)| *tried == key);
        let is_wired = second.is_some_and(|(key, value)| wired_options(&with(key, value)) != plain);
        let is_covered = COVERED_BY.iter().any(|(covered, ..)| *covered == key);
        let is_covered = is_covered || crate::oauth2::tests::acts_on(&key);
        let is_covered = is_covered || is_read_by_auth(&key);
        assert!(is_wired || is_covered, "{key} has no effect");
    }
}

#[test]
fn the_tests_listed_in_covered_by_exist() {
    for (key, file, test) in COVERED_BY {
        let head = format!("#[test]\nfn {test}()");
        assert!(file.contains(&head), "{key}: no test {test}");
    }
}

#[test]
fn amqp_settings_are_wired() {
    let options = |key, value| amqp_options(&with(key, value));
    assert_eq!(options("limits.frame_max", "16KiB").frame_max, 16384);
    assert_eq!(options("limits.channel_max", "7").channel_max, 7);
    assert_eq!(options("limits.heartbeat", "off").heartbeat_s, 0);
    assert_eq!(options("limits.heartbeat", "65535s").heartbeat_s, 65535);
    assert_eq!(
        options("limits.max_message_size", "1MiB").max_message_size,
        1 << 20
    );
    assert_eq!(options("limits.max_connections", "3").connections_max, 3);
    let timeout = options("limits.handshake_timeout", "1500").handshake_timeout;
    assert_eq!(timeout.as_millis(), 1500);
    assert!(options("auth.failure_delay", "0").refusal_delay.is_zero());
    assert_eq!(
        options("shutdown.drain_timeout", "9s")
            .shutdown_grace
            .as_secs(),
        3
    );
    assert_eq!(
        options("node.product", "RabbitMQ").identity.product,
        "RabbitMQ"
    );
    assert_eq!(
        options("node.name", "rabbit@here").identity.cluster_name,
        "rabbit@here"
    );
}

#[test]
fn broker_settings_are_wired() {
    let options = |key, value| broker_options(&with(key, value));
    assert_eq!(
        options("node.data_dir", "there").data_dir.to_str(),
        Some("there")
    );
    let storage = options("storage.journal_file_size", "8MiB").storage;
    assert_eq!(storage.journal_file_bytes, 8 << 20);
    assert_eq!(
        options("storage.journal_cap", "1GiB")
            .storage
            .journal_bytes_max,
        1 << 30
    );
    assert_eq!(
        options("storage.segment_size", "1MiB")
            .storage
            .segment_bytes,
        1 << 20
    );
    assert_eq!(options("quorum.groups", "3").groups, 3);
    // The largest message must fit into a record.
    let storage = options("limits.max_message_size", "512MiB").storage;
    assert!(storage.record_bytes_max > 512 << 20);
}

#[test]
fn flow_policy_settings_are_wired() {
    let library = &flow_policy(&with(
        "flow.clients",
        "[{product: x, platform: y, obeys_flow: false, stops_acks_when_blocked: true}]",
    ))
    .libraries[0];
    assert_eq!((&library.product[..], &library.platform[..]), ("x", "y"));
    let traits = (library.obeys_flow, library.stops_acks);
    assert_eq!(traits, (Some(false), Some(true)));

    let users = flow_policy(&with("flow.users", "{batch: {channel_flow: never}}")).users;
    let signals = users[&UserName::new("batch")];
    assert_eq!(signals.channel_flow, Some(SignalMode::Never));
    assert_eq!(signals.blocked_notice, None);

    let vhosts = "{bulk: {channel_flow: always}, silent: {}}";
    let vhosts = flow_policy(&with("flow.vhosts", vhosts)).vhosts;
    let modes: Vec<_> = vhosts.into_iter().collect();
    assert_eq!(modes, [(VhostName::new("bulk"), SignalMode::Always)]);
}

#[test]
fn cluster_settings_are_wired() {
    let mut settings = with("cluster.group_size", "5");
    settings.cluster.node = 2;
    settings.cluster.nodes = vec!["1@a:25672".to_owned(), "2@b:25673".to_owned()];
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let options = cluster_options(&settings, listener, None);
    assert_eq!((options.node, options.group_size), (2, 5));
    let members: Vec<_> = options
        .members
        .iter()
        .map(|own| (own.node, &own.address[..]))
        .collect();
    assert_eq!(members, [(1, "a:25672"), (2, "b:25673")]);
}

#[test]
fn quorum_settings_are_wired() {
    let defaults = |key, value| quorum_defaults(&with(key, value));
    assert_eq!(
        defaults("quorum.delivery_limit", "unlimited").delivery_limit,
        None
    );
    assert_eq!(
        defaults("quorum.delivery_limit", "5").delivery_limit,
        Some(5)
    );
    assert_eq!(
        defaults("quorum.consumer_timeout", "off").consumer_timeout_ms,
        None
    );
    assert_eq!(
        defaults("quorum.consumer_timeout", "2s").consumer_timeout_ms,
        Some(2000)
    );
    let action = |value| defaults("quorum.consumer_timeout_action", value).consumer_timeout_action;
    assert_eq!(action("close"), core::ConsumerTimeoutAction::Close);
    assert_eq!(action("cancel"), core::ConsumerTimeoutAction::Cancel);
    assert_eq!(action("return"), core::ConsumerTimeoutAction::Return);
    let counts = |value| defaults("quorum.delivery_limit_counts", value).delivery_limit_counts;
    assert_eq!(counts("returns"), core::DeliveryLimitCounts::Returns);
    assert_eq!(counts("failures"), core::DeliveryLimitCounts::Failures);
    assert!(defaults("quorum.delivery_limit_counts", "returns").has_chosen_returns);
    assert!(!defaults("quorum.delivery_limit", "5").has_chosen_returns);
}

#[test]
fn auth_settings_are_wired() {
    let policy = |key, value| auth_policy(&with(key, value));
    let offered = policy("auth.mechanisms", "PLAIN").mechanisms;
    assert_eq!(offered, [Mechanism::Plain]);
    assert_eq!(
        policy("auth.loopback_users", "[]").loopback_users,
        Vec::<String>::new()
    );
    let somebody = policy("auth.anonymous_user", "somebody").anonymous;
    assert_eq!(somebody, Some(("somebody".to_owned(), "guest".to_owned())));
}

#[test]
fn rabbitmq_default_user_overrides_the_settings() {
    let settings = with("auth.default_user", "from-settings");
    let nothing = first_user(&settings, |_| None).expect("no errors");
    assert_eq!(nothing.user, "from-settings");
    let variable =
        |name: &str| (name == "RABBITMQ_DEFAULT_USER").then(|| "from-environment".to_owned());
    let first = first_user(&settings, variable).expect("a name");
    assert_eq!(
        (first.user.as_str(), first.vhost.as_str()),
        ("from-environment", "/")
    );
}

#[test]
fn the_node_has_a_name_in_rabbitmqs_form() {
    let name = node_name(&Settings::default());
    assert!(
        name.starts_with("rabbit@") && name.len() > "rabbit@".len(),
        "{name}"
    );
    assert_eq!(node_name(&with("node.name", "mq@one")), "mq@one");
}

#[test]
fn the_relative_disk_limit_is_a_multiple_of_the_memory() {
    let settings = with("disk.free_limit_relative", "1.5");
    let limit = |memory| flow_options(&settings, memory).disk_free_limit_bytes;
    assert_eq!(limit(Some(2 << 30)), 3 << 30);
    assert_eq!(limit(None), 50_000_000);
}

#[test]
fn a_watermark_that_does_not_fit_the_memory_gives_way_to_the_default() {
    let settings = with("memory.high_watermark", "2GiB");
    let watermark = |memory| flow_options(&settings, Some(memory)).memory_limit_bytes;
    assert_eq!(watermark(4 << 30), Some(2 << 30));
    assert_eq!(watermark(1_000 << 20), Some(600 << 20));
}
