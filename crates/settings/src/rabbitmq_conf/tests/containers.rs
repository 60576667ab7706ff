//! Tests of what operators, charts and Kubernetes itself give to a container.

use super::conf;

#[test]
fn the_hint_or_else_the_number_of_peers_is_the_target_size() {
    let peers = "cluster_formation.classic_config.nodes.1 = rabbit@a\n\
                 cluster_formation.classic_config.nodes.2 = rabbit@b\n";
    assert_eq!(conf(peers).changed(), "cluster.target_size = 2");
    assert_eq!(conf(peers).severities(), [false, false]);
    let hinted = format!("{peers}cluster_formation.target_cluster_size_hint = 3");
    assert_eq!(conf(&hinted).changed(), "cluster.target_size = 3");
}

#[test]
fn bitnamis_variables_replace_guest() {
    let setup = conf("default_pass = CHANGEME").file("password", "12345\n");
    let file = setup.path("password").display().to_string();
    let setup = setup.variable("RABBITMQ_PASSWORD_FILE", &file);
    let setup = setup.variable("BITNAMI_DEBUG", "false");
    let auth = setup.loaded().settings.auth;
    assert_eq!(auth.default_user, "user");
    assert_eq!(auth.default_password.reveal(), "12345");

    let setup = setup
        .variable("RABBITMQ_USERNAME", "ann")
        .variable("RABBITMQ_VHOST", "shop");
    let loaded = setup.loaded();
    assert_eq!(loaded.settings.auth.default_user, "ann");
    assert_eq!(loaded.settings.auth.default_vhost, "shop");
    assert!(loaded.unknown_variables.is_empty());
    assert!(!setup.changed().contains("12345"));

    let missing = conf("").variable("RABBITMQ_PASSWORD_FILE", "/opt/bitnami/nowhere");
    assert!(missing.error().contains("/opt/bitnami/nowhere"));
    let empty = setup.file("password", "\n");
    assert!(empty.error().contains("the file is empty"));
}

#[test]
fn a_password_without_a_name_needs_another_sign_of_bitnami() {
    for (name, value, user) in [
        ("RABBITMQ_HOST", "rabbitmq", "guest"),
        ("RABBITMQ_ERL_COOKIE", "cookie", "user"),
        ("RABBITMQ_LOGS", "/opt/bitnami/rabbitmq/var/log", "user"),
        ("BITNAMI_APP_NAME", "rabbitmq", "user"),
    ] {
        let setup = conf("").variable("RABBITMQ_PASSWORD", "pw");
        let auth = setup.variable(name, value).loaded().settings.auth;
        assert_eq!(auth.default_user, user, "{name}");
        assert_eq!(auth.default_password.reveal() == "pw", user == "user");
    }
}

#[test]
fn a_name_with_a_password_replaces_guest_unless_something_else_names_the_first_user() {
    for (lines, name, user, password) in [
        ("", "RABBITMQ_HOST", "app", "pw"),
        ("default_user = ann", "RABBITMQ_HOST", "ann", "guest"),
        ("default_user = guest", "RABBITMQ_HOST", "guest", "guest"),
        ("default_pass = own", "RABBITMQ_HOST", "guest", "own"),
        ("", "SLUICEMQ__AUTH__DEFAULT_USER", "other", "guest"),
        ("", "SLUICEMQ__AUTH__DEFAULT_PASSWORD", "guest", "other"),
        // The program applies these two itself.
        ("", "RABBITMQ_DEFAULT_USER", "guest", "guest"),
        ("", "RABBITMQ_DEFAULT_PASS", "guest", "guest"),
    ] {
        let setup = conf(lines)
            .variable("RABBITMQ_USERNAME", "app")
            .variable("RABBITMQ_PASSWORD", "pw");
        let loaded = setup.variable(name, "other").loaded();
        let auth = &loaded.settings.auth;
        let found = (auth.default_user.as_str(), auth.default_password.reveal());
        assert_eq!(found, (user, password), "{lines} {name}");
        assert_eq!(loaded.has_fallback_login, user == "app");
    }
}

#[test]
fn a_clients_variables_beside_those_of_rabbitmqs_image_are_ignored() {
    let setup = conf("")
        .variable("BITNAMI_DEBUG", "false")
        .variable("RABBITMQ_DEFAULT_PASS", "x")
        .variable("RABBITMQ_PASSWORD", "y")
        .variable("RABBITMQ_VHOST", "shop");
    assert_eq!(setup.changed(), "");
    let unknown = setup.loaded().unknown_variables;
    assert_eq!(unknown, ["RABBITMQ_PASSWORD", "RABBITMQ_VHOST"]);
}

#[test]
fn bitnamis_variables_for_listeners_and_logins_are_errors_unless_they_hold() {
    for (name, value, is_error) in [
        ("RABBITMQ_NODE_PORT_NUMBER", "5672", false),
        ("RABBITMQ_NODE_PORT_NUMBER", "5673", true),
        ("RABBITMQ_MANAGEMENT_PORT_NUMBER", "15672", false),
        ("RABBITMQ_MANAGEMENT_PORT_NUMBER", "8080", true),
        ("RABBITMQ_MANAGEMENT_BIND_IP", "0.0.0.0", false),
        ("RABBITMQ_MANAGEMENT_BIND_IP", "127.0.0.1", true),
        ("RABBITMQ_ENABLE_LDAP", "no", false),
        ("RABBITMQ_ENABLE_LDAP", "yes", true),
    ] {
        let errors = conf("").variable(name, value).loaded().security_errors();
        assert_eq!(errors.concat().contains(name), is_error, "{name}={value}");
    }
}

#[test]
fn service_links_are_no_settings() {
    let mut setup = conf("");
    for service in ["RABBITMQ", "RABBITMQ_NODE", "SLUICEMQ__A"] {
        for (suffix, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "5672"),
            ("SERVICE_PORT_HTTP_STATS", "15672"),
            ("PORT", "tcp://10.0.0.1:5672"),
            ("PORT_5672_TCP", "tcp://10.0.0.1:5672"),
            ("PORT_5672_TCP_PROTO", "tcp"),
            ("PORT_5672_TCP_PORT", "5672"),
            ("PORT_5672_TCP_ADDR", "10.0.0.1"),
        ] {
            setup = setup.variable(&format!("{service}_{suffix}"), value);
        }
    }
    assert_eq!(setup.changed(), "");
    assert!(setup.loaded().unknown_variables.is_empty());

    let mistyped = conf("").variable("RABBITMQ_NODE_PORT", "56x72");
    assert!(mistyped.error().contains("RABBITMQ_NODE_PORT"));
}
