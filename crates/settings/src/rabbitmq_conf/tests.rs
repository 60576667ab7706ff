//! Tests that load a complete RabbitMQ configuration.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::syntax::{Statement, statements};
use crate::*;

/// A directory like `/etc/rabbitmq`, with the sources that read it.
struct Setup {
    directory: TempDir,
    sources: Sources,
}

fn conf(text: &str) -> Setup {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let sources = Sources {
        rabbitmq_conf: Some(directory.path().to_owned()),
        ..Sources::default()
    };
    Setup { directory, sources }.file("rabbitmq.conf", text)
}

impl Setup {
    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn file(self, name: &str, text: &str) -> Self {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, text).expect("written");
        self
    }

    fn variable(mut self, name: &str, value: &str) -> Self {
        self.sources.variables.push((name.into(), value.into()));
        self
    }

    fn set(mut self, assignment: &str) -> Self {
        let assignment = Assignment::Set(assignment.to_owned());
        self.sources.assignments.push(assignment);
        self
    }

    fn loaded(&self) -> LoadedSettings {
        load(&self.sources).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the keys that differ from their defaults, as `KEY = VALUE; KEY = VALUE`.
    fn changed(&self) -> String {
        let changed = self.loaded().changed.into_iter();
        let lines: Vec<String> = changed
            .map(|c| format!("{} = {}", c.key, c.value))
            .collect();
        lines.join("; ")
    }

    /// Returns for each finding whether it is an error.
    fn severities(&self) -> Vec<bool> {
        let findings = self.loaded().findings().into_iter();
        findings.map(|finding| finding.is_error).collect()
    }

    fn error(&self) -> String {
        load(&self.sources).expect_err("an error").to_string()
    }
}

mod containers;
mod oauth2;

const TLS: &str = "listeners.ssl.default = 5671\nssl_options.certfile = /c.pem\n\
                   ssl_options.keyfile = /k.pem\nssl_options.cacertfile = /ca.pem\n\
                   ssl_options.verify = verify_peer\n";

#[test]
fn settings_are_applied_in_rabbitmqs_notation() {
    for (text, changed) in [
        ("heartbeat = 30 # seconds", "limits.heartbeat = 30s"),
        ("# first\rheartbeat = 0\r", "limits.heartbeat = off"),
        ("heartbeat = x\nheartbeat = 5", "limits.heartbeat = 5s"),
        (
            "password_hashing_module = rabbit_password_hashing_pbkdf2_sha256",
            "auth.hashing_algorithm = pbkdf2_sha256",
        ),
        (
            "password_hashing_module = rabbit_password_hashing_sha256",
            "",
        ),
        ("max_channels = 64", "limits.channel_max = 64"),
        (
            "consumer_timeout_response = notify_consumer",
            "quorum.consumer_timeout_action = cancel",
        ),
        ("consumer_timeout_response = close_channel", ""),
        (
            "vm_memory_high_watermark.absolute = 1073741824",
            "memory.high_watermark = 1GiB",
        ),
        (
            "vm_memory_high_watermark.absolute = 2gb\ndisk_free_limit.absolute = 500mb",
            "memory.high_watermark = 2GB; disk.free_limit = 500MB",
        ),
        (
            "vm_memory_high_watermark.absolute = 1GB\nvm_memory_high_watermark.relative = 0.4",
            "memory.high_watermark = 1GB",
        ),
        (
            "vm_memory_high_watermark.relative = 0.4\nvm_memory_high_watermark.absolute = 1Gi",
            "memory.high_watermark = 1GiB",
        ),
        (
            "disk_free_limit.relative = 1.5",
            "disk.free_limit_relative = 1.5",
        ),
        (
            "channel_max = 0\nconnection_max = infinity\nframe_max = 0",
            "limits.frame_max = 16MiB; limits.channel_max = 65535; limits.max_connections = 1000000",
        ),
        (
            "max_connections = 500\nmax_channels_per_connection = 64",
            "limits.channel_max = 64; limits.max_connections = 500",
        ),
        (
            "vhost_max = 9\ncluster_queue_limit = infinity",
            "limits.max_vhosts = 9",
        ),
        (
            "consumer_timeout = 31622400000000",
            "quorum.consumer_timeout = off",
        ),
        ("log.console.level = notice", ""),
        (
            "log.console.level = alert\nlog.default.level = debug",
            "log.level = error",
        ),
        ("loopback_users.guest = False", "auth.loopback_users = []"),
        ("loopback_users = none", "auth.loopback_users = []"),
        (
            "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true",
            "quorum.relaxed_redeclaration = true",
        ),
        (
            "prometheus.authentication.enabled = true",
            "management.metrics_need_login = true",
        ),
        ("listeners.tcp.1 = ::1:5672", "listeners.amqp = [::1]:5672"),
        ("listeners.tcp.1 = :::5672", "listeners.amqp = [::]:5672"),
        (
            "listeners.tcp.1 = 0.0.0.0:5672\nlisteners.tcp.2 = :::5672",
            "listeners.amqp = [::]:5672",
        ),
        (
            "listeners.tcp = none\nlisteners.tcp.1 = 5673",
            "listeners.amqp = off",
        ),
        (
            "management.listener.ip = 127.0.0.1\nmanagement.listener.port = 18080",
            "listeners.management = 127.0.0.1:18080",
        ),
        (
            "management.tcp.ip = 127.0.0.1",
            "listeners.management = 127.0.0.1:15672",
        ),
        ("prometheus.tcp.ip = ::1", "listeners.metrics = [::1]:15692"),
        (
            "management.load_definitions = /d.json",
            "definitions.path = /d.json; definitions.skip_if_unchanged = false",
        ),
        (
            "load_definitions = /d.json\ndefinitions.skip_if_unchanged = true",
            "definitions.path = /d.json",
        ),
        (
            "auth_backends.1 = internal\nproxy_protocol = false\nlog.file = false",
            "",
        ),
    ] {
        let setup = conf(text);
        assert_eq!(setup.changed(), changed, "{text}");
        assert!(setup.severities().is_empty(), "{text}");
    }
}

#[test]
fn the_proxy_protocol_applies_only_with_trusted_sources() {
    let without = conf("proxy_protocol = true");
    assert_eq!(without.changed(), "");
    assert_eq!(without.severities(), [true]);

    let with = without.variable(
        "SLUICEMQ__PROXY_PROTOCOL__TRUSTED_SOURCES",
        "10.0.0.0/24,10.1.0.1",
    );
    let proxy = with.loaded().settings.proxy_protocol;
    assert_eq!((proxy.listeners.len(), proxy.trusted_sources.len()), (4, 2));
    assert!(with.severities().is_empty());

    let error = conf("").set("proxy_protocol.listeners=amqp").error();
    assert!(error.contains("proxy_protocol.trusted_sources"), "{error}");
}

#[test]
fn keys_with_several_entries_become_lists() {
    let setup = conf(
        "listeners.tcp.1 = 127.0.0.1:5672\nlisteners.tcp.2 = 127.0.0.1:5673\n\
         auth_mechanisms.2 = PLAIN\nauth_mechanisms.1 = EXTERNAL\n\
         loopback_users.first\\.last = true\nanonymous_login_user = none\n\
         management.cors.allow_origins.1 = *\nmanagement.cors.max_age = 60",
    );
    let settings = setup.loaded().settings;
    assert_eq!(settings.listeners.amqp.to_string(), "127.0.0.1:5672");
    assert_eq!(
        settings.listeners.additional_amqp[0].to_string(),
        "127.0.0.1:5673"
    );
    assert_eq!(settings.auth.mechanisms, ["EXTERNAL", "PLAIN"]);
    assert_eq!(settings.auth.local_users(), ["first.last"]);
    assert_eq!(settings.auth.anonymous_user, None);
    assert_eq!(settings.management.cors_allow_origins, ["*"]);
    assert_eq!(settings.management.cors_max_age.as_ms(), Some(60_000));
}

#[test]
fn comments_and_quotes_follow_rabbitmqs_grammar() {
    for (written, value) in [
        ("5673 # ours", "5673"),
        ("se#cret", "se"),
        ("'se#cret'# ours", "se#cret"),
        ("''", ""),
        ("'.*", "'.*"),
        ("a'b=c", "a'b=c"),
        ("'two\nlines'", "two\nlines"),
        ("\"a b\"", "\"a b\""),
    ] {
        let (name, value) = ("key".to_owned(), value.to_owned());
        let found = statements(&format!("\nkey = {written}\n"));
        assert_eq!(found, [(2, Statement::Setting { name, value })]);
    }
    assert_eq!(statements("key = 'a'b"), [(1, Statement::Invalid)]);
}

#[test]
fn values_can_refer_to_variables_keys_and_files() {
    let setup = conf(
        "default_user = $(NAME)\ndefault_pass = $(<password)\n\
         default_vhost = $(default_user)-$(STAGE)",
    )
    .variable("NAME", "billing")
    .variable("STAGE", "$(NAME)#")
    .file("password", "from a file\n");
    let auth = setup.loaded().settings.auth;
    assert_eq!(auth.default_user, "billing");
    assert_eq!(auth.default_password.reveal(), "from a file");
    assert_eq!(auth.default_vhost, "billing-$(NAME)#");
}

#[test]
fn errors_name_the_line_and_the_key_as_written() {
    for (text, expected) in [
        (
            "# one\nheartbeat = soon",
            "rabbitmq.conf:2:1: `heartbeat`: found \"soon\"",
        ),
        ("channel_max = many", "`channel_max`: found \"many\""),
        ("frame_max = 100", "`frame_max` is 100; it must be from"),
        (
            "default_pass = $(NOPE)",
            "`default_pass`: the environment variable NOPE is not set",
        ),
        (
            "default_pass = encrypted:hunter2",
            "`default_pass`: found (hidden)",
        ),
        (
            "default_pass hunter2",
            "rabbitmq.conf:1:1: the line is not a valid setting",
        ),
        (
            "cluster_name = $(cluster_name)",
            "more than 64 substitutions",
        ),
        ("include rabbitmq.conf", "nested more than 16 levels"),
        (
            "listeners.tcp.1 = somewhere:5672",
            "`listeners.tcp.1`: found",
        ),
        ("loopback_users.guest = no", "expected true or false"),
        (
            "ssl_options.verify = verify_pear",
            "expected verify_peer or verify_none",
        ),
        (
            "ssl_options.verify = verify_peer",
            "needs ssl_options.cacertfile",
        ),
        (
            "default_permissions.read = (",
            "`default_permissions.read` is (",
        ),
        (
            "management.listener.port = 15671\nmanagement.listener.ssl = true",
            "`management.listener.ssl`: this needs management.listener.ssl_opts.certfile",
        ),
    ] {
        let error = conf(text).error();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
    let error = conf(&"a = b\n".repeat(4097)).error();
    assert!(error.contains("more than 4096 settings"), "{error}");
}

#[test]
fn includes_and_conf_d_are_read_in_order() {
    let setup = conf("heartbeat = 1\ninclude more/*.conf\nchannel_max = 3\nconnection_max = 1")
        .file(
            "more/a.conf",
            "heartbeat = 25\nchannel_max = 2\nload_definitions = d.json",
        )
        .file("more/d.json", "{}")
        .file("conf.d/20-more.conf", "connection_max = 20")
        .file("conf.d/readme.txt", "no setting");
    let settings = setup.loaded().settings;
    let limits = settings.limits;
    assert_eq!(limits.heartbeat.as_ms(), Some(25_000));
    assert_eq!((limits.channel_max, limits.max_connections), (3, 20));
    assert_eq!(settings.definitions.path, Some(setup.path("more/d.json")));
    assert_eq!(conf("include missing.conf").severities(), [false]);
}

#[test]
fn https_replaces_the_plain_listener_and_has_its_own_options() {
    for own in [
        "management.ssl.certfile = /h.pem\nmanagement.ssl.keyfile = /h.key",
        "management.listener.port = 15671\nmanagement.listener.ssl = true\n\
         management.listener.ssl_opts.certfile = /h.pem\n\
         management.listener.ssl_opts.keyfile = /h.key",
    ] {
        let alone = conf(own).loaded().settings;
        assert_eq!(alone.listeners.management, Listen::Off);
        assert_eq!(alone.listeners.management_tls, Listen::AllInterfaces(15671));
        let text = format!("{TLS}ssl_options.fail_if_no_peer_cert = true\n{own}");
        let both = conf(&text).loaded().settings;
        assert_eq!(both.tls.client_certificates, ClientCertificates::Required);
        assert_eq!(both.https().client_certificates, ClientCertificates::Off);
        assert_eq!(both.https().certificate, Some(PathBuf::from("/h.pem")));
    }
}

#[test]
fn tls_options_are_applied() {
    let setup = conf(&format!(
        "{TLS}ssl_options.password = pw\nssl_options.depth = 2\nssl_options.crl_check = peer\n\
         ssl_options.crl_sources.0 = dir\nssl_options.crl_sources.0.path = /crls\n\
         ssl_options.versions.1 = tlsv1.3\nssl_options.ciphers.1 = TLS_AES_256_GCM_SHA384\n\
         ssl_options.ciphers.2 = ECDHE-RSA-AES256-SHA384"
    ));
    let tls = setup.loaded().settings.tls;
    assert_eq!(tls.key_password, Some(Secret::new("pw")));
    assert_eq!(tls.chain_depth_max, CountLimit::AtMost(2));
    assert_eq!(tls.revocation_lists, [PathBuf::from("/crls")]);
    assert_eq!(tls.minimum_version, TlsVersion::Tls13);
    assert_eq!(tls.cipher_suites, ["TLS_AES_256_GCM_SHA384"]);
    assert_eq!(setup.severities(), [false], "one suite is not available");
}

#[test]
fn every_revocation_source_must_be_a_directory_with_a_path() {
    for source in ["http", "dir"] {
        let setup = conf(&format!(
            "{TLS}ssl_options.crl_check = peer\nssl_options.crl_sources.0 = dir\n\
             ssl_options.crl_sources.0.path = /crls\nssl_options.crl_sources.1 = {source}"
        ));
        assert_eq!(setup.severities(), [true], "{source}");
    }
}

#[test]
fn an_unsupported_protection_is_an_error_only_if_its_listener_is_open() {
    for line in [
        "ssl_options.crl_check = true",
        "ssl_options.psk_identity = x",
        "ssl_options.ciphers.1 = ECDHE-RSA-AES256-SHA384",
        "trust_store.directory = /trusted",
    ] {
        let setup = conf(&format!("{TLS}management.ssl.port = 15671\n{line}"));
        assert_eq!(setup.severities(), [true], "{line}");
        let setup = setup.set("listeners.amqps=off");
        assert_eq!(setup.severities(), [true], "HTTPS shares {line}");
        let setup = setup.set("listeners.management_tls=off");
        assert_eq!(setup.severities(), [false], "{line}");
    }
    let metrics = conf("prometheus.ssl.port = 15691");
    assert_eq!(metrics.severities(), [true]);
    assert_eq!(metrics.set("listeners.metrics=15692").severities(), [false]);

    let supplied = conf(&format!("{TLS}ssl_options.crl_check = true"));
    let supplied = supplied.set("tls.revocation_lists=/list.pem");
    assert!(supplied.severities().is_empty());
    assert_eq!(
        supplied.loaded().settings.listeners.amqps,
        Listen::AllInterfaces(5671)
    );
}

#[test]
fn unsupported_keys_are_warnings_unless_they_protect_the_broker() {
    for (text, is_error) in [
        ("management.something_new = 1", false),
        ("prometheus.path = /other", false),
        ("cluster_formation.peer_discovery_backend = k8s", false),
        ("auth_backends.1 = ldap\nauth_backends.2 = internal", true),
        ("auth_backends.1 = ldap", true),
        (
            "auth_backends.1.authn = internal\nauth_backends.1.authz = http",
            true,
        ),
        ("management.disable_basic_auth = true", true),
        ("auth_oauth2.https.crl_check = true", false),
        ("default_password = pw", true),
        ("default_users.app.password = pw", true),
        ("default_users.app.password = pw\ndefault_pass = own", true),
        ("listeners.tpc.default = 5673", true),
        ("auth_cache.cached_backnd = http", true),
        ("definitions.local.file = /d.json", true),
        ("definitions.https.url = https://example.org/d.json", false),
    ] {
        assert_eq!(conf(text).severities(), [is_error], "{text}");
    }
}

#[test]
fn further_http_listeners_stop_the_start_but_a_delay_or_a_limit_does_not() {
    for (line, is_error) in [
        ("management.listeners.tcp.1 = 15680", true),
        ("management.listeners.ssl.1 = 127.0.0.1:15681", true),
        ("prometheus.listeners.tcp.1 = 15682", true),
        ("prometheus.listeners.ssl.1 = 15683", true),
        ("listeners.startup_delay = 10", false),
    ] {
        assert_eq!(conf(line).severities(), [is_error], "{line}");
    }
    let http = "auth_backends.1.authn = http\nauth_backends.1.authz = internal\n\
                auth_http.user_path = http://localhost/u\nauth_http.pool_size = 64";
    assert_eq!(conf(http).severities(), [false]);
}

#[test]
fn an_unusable_back_end_is_a_warning_if_another_source_chooses_the_back_ends() {
    let setup = conf("auth_backends.1 = ldap").set("auth.backends=internal");
    assert_eq!(setup.severities(), [false]);
}

#[test]
fn an_unread_key_of_a_back_end_is_an_error_if_that_back_end_is_used() {
    let ldap = "auth_backends.1.authn = ldap\nauth_backends.1.authz = internal\n\
                auth_ldap.servers.1 = a.example\n\
                auth_ldap.user_dn_pattern = cn=${username},dc=example";
    let oauth2 = "auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = mq\n\
                  auth_oauth2.issuer = https://idp.example";
    let http = "auth_backends.1.authn = http\nauth_backends.1.authz = internal\n\
                auth_http.user_path = http://localhost/u";
    for (backend, name, value) in [
        (ldap, "auth_ldap.use_sssl", "true"),
        (ldap, "auth_ldap.queries.vhost_access", "x"),
        (ldap, "auth_ldap.ssl_options.verify", "verify_none"),
        (oauth2, "auth_oauth2.algorithm.1", "ES256"),
        (oauth2, "auth_oauth2.verify_audience", "true"),
        (oauth2, "auth_oauth2.https.depth", "1"),
        (oauth2, "auth_oauth2.scope_pattern_syntax", "regex"),
        (oauth2, "management.oauth_disable_basic_auht", "true"),
        (oauth2, "management.oauth.enabled", "true"),
        (
            oauth2,
            "management.oauth_resource_servers.a.disabld",
            "true",
        ),
        (http, "auth_http.topic_paht", "http://localhost/t"),
    ] {
        let line = format!("{name} = {value}");
        assert_eq!(conf(&line).severities(), [false], "{name}");
        let used = conf(&format!("{line}\n{backend}")).loaded();
        let errors = used.security_errors().concat();
        assert!(
            errors.contains(&format!("rabbitmq.conf:1: {name} ")),
            "{name}: {errors}"
        );
    }
    let harmless = "auth_ldap.connection_pool_size = 9\nauth_ldap.log = true\n\
                    auth_ldap.anon_auth = false";
    assert!(conf(&format!("{harmless}\n{ldap}")).severities().is_empty());
}

#[test]
fn the_report_says_what_a_cut_off_node_does_with_its_clients() {
    let setup = conf("cluster_partition_handling = pause_minority");
    assert_eq!(setup.severities(), [false]);
    let findings = setup.loaded().findings();
    assert!(
        findings[0].text.contains("keeps its clients"),
        "{findings:?}"
    );
}

#[test]
fn a_listener_on_a_unix_socket_is_an_error_that_names_the_line() {
    for prefix in ["unix", "local"] {
        let text = format!("listeners.tcp.1 = 5672\nlisteners.tcp.2 = {prefix}:/run/mq.sock:0");
        let error = conf(&text).error();
        assert!(error.contains("rabbitmq.conf:2:"), "{error}");
        assert!(error.contains("Unix sockets are not supported"), "{error}");
    }
}

#[test]
fn a_hashing_module_that_stores_no_new_password_here_is_an_error() {
    for module in ["rabbit_password_hashing_md5", "a_plugin"] {
        let error = conf(&format!("password_hashing_module = {module}")).error();
        assert!(error.contains("rabbitmq.conf:1:"), "{error}");
    }
}

#[test]
fn the_level_of_the_log_file_leaves_the_console_alone() {
    let setup = conf("log.console = true\nlog.file.level = error");
    assert_eq!(setup.changed(), "");
    assert_eq!(setup.severities(), [false]);
}

#[test]
fn listed_loopback_users_win_over_the_images_file() {
    for (text, local) in [
        ("", vec![]),
        ("loopback_users.guest = true", vec!["guest"]),
        ("loopback_users.guest = false", vec![]),
    ] {
        let image = include_str!("../../../../docker/broker.yaml");
        let mut setup = conf(text).file("broker.yaml", image);
        setup.sources.file = Some(setup.path("broker.yaml"));
        assert_eq!(setup.loaded().settings.auth.local_users(), local, "{text}");
        assert!(setup.severities().is_empty(), "{text}");
    }
}

#[test]
fn back_ends_become_a_chain_in_the_order_of_their_numbers() {
    let setup = conf(
        "auth_backends.10 = rabbit_auth_backend_internal\n\
         auth_backends.2.authn = ldap\nauth_backends.2.authz = internal\n\
         auth_ldap.servers.1 = a.example\nauth_ldap.use_ssl = true\nauth_ldap.port = 636\n\
         auth_ldap.user_dn_pattern = cn=${username},dc=example",
    );
    let settings = setup.loaded().settings;
    assert_eq!(settings.auth.backends, ["ldap+internal", "internal"]);
    assert_eq!(settings.auth_ldap.servers, ["ldaps://a.example:636"]);
    assert_eq!(settings.auth_cache.ttl.as_ms(), None);
    assert!(setup.severities().is_empty());

    let setup = conf(
        "auth_backends.1 = cache\nauth_cache.cached_backend = http\nauth_cache.cache_ttl = 5000\n\
         auth_http.user_path = http://localhost/u\nauth_http.vhost_path = http://localhost/v\n\
         auth_http.resource_path = http://localhost/r",
    );
    let settings = setup.loaded().settings;
    assert_eq!(settings.auth.backends, ["http"]);
    assert_eq!(settings.auth_http.method, crate::HttpMethod::Get);
    assert_eq!(settings.auth_cache.ttl.as_ms(), Some(5000));
    assert!(setup.severities().is_empty());
}

#[test]
fn erlang_files_and_missing_plugins_are_reported() {
    let setup = conf("")
        .file(
            "advanced.config",
            "% ssl_options\n[{rabbit, [{log_levels, [{connection, error}]}]}].",
        )
        .file("enabled_plugins", "[rabbitmq_management,rabbitmq_stomp].");
    assert_eq!(setup.severities(), [false, false]);
    let findings = setup.loaded().findings();
    assert!(
        findings[0]
            .text
            .contains("advanced.config:2:1: log_levels of rabbit is not read")
    );
    assert!(findings[1].text.contains("rabbitmq_stomp is not available"));
}

#[test]
fn simple_erlang_values_are_lines_of_rabbitmq_conf() {
    let text = r#"[{rabbit, [{default_user, <<"app">>}, {default_pass, <<"<p w>"/utf8>>},
                            {heartbeat, 5}, {consumer_timeout, undefined}]},
                   {rabbitmq_management, [{load_definitions, "/d.json"}]}]."#;
    for name in ["rabbitmq.config", "advanced.config"] {
        let setup = conf("heartbeat = 1").file(name, text);
        let settings = setup.loaded().settings;
        assert_eq!(settings.auth.default_user, "app");
        assert_eq!(settings.auth.default_password.reveal(), "<p w>");
        assert_eq!(settings.limits.heartbeat.as_ms(), Some(5000));
        assert_eq!(settings.definitions.path, Some(PathBuf::from("/d.json")));
        assert!(setup.changed().contains("quorum.consumer_timeout = off"));
        assert!(setup.severities().is_empty());
    }
    let replaced = conf("").file("rabbitmq.config", text);
    let named = replaced.path("rabbitmq.conf").display().to_string();
    assert_eq!(
        replaced.variable("RABBITMQ_CONFIG_FILE", &named).changed(),
        ""
    );

    let many = format!("[{{rabbit, [{}]}}].", "{a, 1},".repeat(4097));
    let error = conf("").file("advanced.config", &many).error();
    assert!(error.contains("more than 4096 settings"), "{error}");
}

#[test]
fn unread_erlang_settings_for_logins_tls_listeners_and_definitions_are_errors() {
    for (application, setting, is_error) in [
        ("rabbit", r#"default_user, <<"a\"pp">>"#, true),
        ("rabbit", r#"default_pass, <<"hunter2$(x)">>"#, true),
        ("rabbit", r#"default_pass, {encrypted, "hunter2"}"#, true),
        ("rabbit", r#"default_pass, <<"guest">>"#, false),
        ("rabbit", r#"loopback_users, [<<"monitor">>]"#, true),
        ("rabbit", r#"loopback_users, [<<"guest">>]"#, false),
        ("rabbit", "loopback_users, []", false),
        ("rabbit", r#"tcp_listeners, [{"127.0.0.1", 5672}]"#, true),
        ("rabbit", "tcp_listeners, []", true),
        ("rabbit", "tcp_listeners, [5672]", false),
        ("rabbit", r#"tcp_listeners, [{"::", 5672}]"#, false),
        ("rabbit", "tcp_listeners, [5672, 5673]", true),
        ("rabbit", "ssl_listeners, [5671]", true),
        ("rabbit", "ssl_listeners, []", false),
        ("rabbit", "auth_backends, [{ldap, internal}]", true),
        ("rabbit", "auth_backends, [ldap, internal]", true),
        ("rabbit", "auth_backends, [internal]", false),
        ("rabbit", "auth_mechanisms, ['PLAIN', 'EXTERNAL']", true),
        ("rabbit", "auth_mechanisms, ['EXTERNAL']", true),
        ("rabbit", "auth_mechanisms, ['PLAIN']", false),
        ("rabbit", "ssl_options, [{verify, verify_peer}]", false),
        ("rabbitmq_management", "listener, [{ssl, true}]", true),
        ("rabbitmq_management", "listener, [{port, 15672}]", false),
        ("rabbitmq_management", r#"load_definitions, "/\d""#, true),
        ("rabbitmq_management", "load_definitions, none", false),
        ("rabbitmq_auth_backend_ldap", "port, 389", false),
        ("rabbitmq_mqtt", r#"default_user, <<"app">>"#, false),
    ] {
        let text = format!("[{{{application}, [\n{{{setting}}}]}}].");
        let loaded = conf("").file("rabbitmq.config", &text).loaded();
        let errors = loaded.security_errors();
        assert_eq!(errors.len(), usize::from(is_error), "{setting}");
        for error in errors {
            assert!(error.contains("rabbitmq.config:2:1: "), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
    let ldap = "auth_backends.1.authn = ldap\nauth_backends.1.authz = internal\n\
                auth_ldap.servers.1 = a.example\n\
                auth_ldap.user_dn_pattern = cn=${username},dc=example";
    let query = "[{rabbitmq_auth_backend_ldap, [{vhost_access_query, {constant, false}}]}].";
    let errors = conf(ldap)
        .file("advanced.config", query)
        .loaded()
        .security_errors();
    assert!(errors.concat().contains("vhost_access_query"), "{errors:?}");

    let text = r#"[{rabbit, [{default_pass, {encrypted, "pw"}}]}]."#;
    let replaced = conf("").file("advanced.config", text);
    let replaced = replaced.variable("RABBITMQ_DEFAULT_PASS", "own");
    assert_eq!(replaced.severities(), [false]);
}

#[test]
fn the_default_prefetch_is_applied_in_erlangs_syntax() {
    let file = |text| conf("").file("advanced.config", text);
    let alone = file("[{rabbit, [\n{default_consumer_prefetch, {false, 250}} % why\n]}].");
    assert_eq!(alone.changed(), "limits.default_prefetch = 250");
    assert!(alone.severities().is_empty());
    let off = file("[{rabbit, [{default_consumer_prefetch,{false,0}}, {log, []}]}].");
    assert_eq!(off.changed(), "");
    assert_eq!(off.severities(), [false]);
    assert_eq!(
        file("% {default_consumer_prefetch, {false, 9}}").changed(),
        ""
    );
    let arguments = "-rabbit default_consumer_prefetch {true, 7}";
    let variable = conf("").variable("RABBITMQ_SERVER_START_ARGS", arguments);
    assert_eq!(variable.changed(), "limits.default_prefetch = 7");
}

#[test]
fn rabbitmqs_variables_are_applied() {
    let setup = conf("heartbeat = 1").file(
        "other.conf",
        "heartbeat = 2\nlisteners.tcp.1 = 127.0.0.1:5672",
    );
    let file = setup.path("other").display().to_string();
    let setup = setup
        .variable("RABBITMQ_CONFIG_FILE", &file)
        .variable("RABBITMQ_NODE_PORT", "5673")
        .variable(
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
            "+S 2:2 -rabbit log_levels [{connection, error}] channel_max 7 \
             -rabbitmq_management path_prefix \"/mq\"",
        );
    assert_eq!(
        setup.changed(),
        "listeners.amqp = 127.0.0.1:5673; management.path_prefix = /mq; limits.channel_max = 7; \
         limits.heartbeat = 2s"
    );
    assert_eq!(setup.severities(), [false], "log_levels is not applied");
    assert!(setup.loaded().unknown_variables.is_empty());

    let bound = conf("").variable("RABBITMQ_NODE_IP_ADDRESS", "::1");
    assert_eq!(bound.changed(), "listeners.amqp = [::1]:5672");
}

#[test]
fn node_tags_and_the_placement_tag_are_applied_within_their_limits() {
    let text = "node_tags.az = east\nnode_tags.rack = 7\nquorum_queue.member_placement_tag = az";
    let settings = conf(text).loaded().settings;
    assert_eq!(settings.node.tags["az"], "east");
    assert_eq!(settings.node.tags["rack"], "7");
    assert_eq!(settings.cluster.placement_tag, "az");
    let long = "x".repeat(256);
    for setup in [
        conf(&format!("node_tags.az = {long}")),
        conf(text).set(&format!("node.zone={long}")),
    ] {
        assert!(setup.error().contains("255 bytes"), "{}", setup.error());
    }
}
