//! Checks the architecture by reading the sources and manifests: the order of the crates, the order
//! of the modules in the largest ones, and the absence of cycles in others.
//!
//! The rules are the constants in this file. `crates/README.md` explains the layers.

mod crates;
mod features;
mod lexer;
mod modules;
mod old_rules;
mod source;

use std::fs;
use std::path::{Path, PathBuf};

use crate::source::Crate;

/// The directories under `crates/`, highest layer first. No crate depends on a higher layer.
const CRATE_LAYERS: &[&[&str]] = &[
    &["server", "cli", "perf", "simulator", "fuzz"],
    &["amqp-server", "management", "bridge"],
    &["broker", "auth", "settings"],
    &["broker-core", "cluster"],
    &[
        "amqp",
        "amqp-client",
        "storage",
        "management-api",
        "tls",
        "proxy-protocol",
        "platform",
        "node-id",
    ],
    // The library for applications. As the lowest layer, it can use no crate of the broker.
    &["listener"],
];

/// Crates that only support tests. They may use any layer, and are only ever dev-dependencies.
const TEST_KITS: &[&str] = &["test-kit", "test-dependencies"];

/// Crates with their top-level modules. Each module uses only those listed after it, in its tests too.
const MODULE_ORDERS: &[(&str, &str)] = &[
    (
        "broker",
        "fuzz admin broker lifecycle options session replication engine queue stream log client \
         metadata resources stats format migrate base",
    ),
    (
        "cluster",
        "disk raft solo links commit_delay commit staging countdown format_error machine group",
    ),
    (
        "management",
        "server routes prometheus diagnosis audit_file file_changes render cluster memory access http \
         state findings statistics options base error",
    ),
    (
        "cli",
        "invocation rabbitmqadmin native rabbitmqctl commands aliases command_context arguments \
         contexts local_node object_kinds problems progress queue_counts usage \
         private_file redact untyped terminal output input failure escape compatibility",
    ),
];

/// The modules of `broker` that may have `impl` blocks for a type of another module.
const FOREIGN_IMPLS: &[(&str, &str)] = &[("admin", "Broker")];

/// The modules of `broker::replication` that connect its parts. No other one may name `Replication`.
const REPLICATION_WIRING: &[&str] = &[
    "start",
    "journal",
    "tick",
    "inbound",
    "hooks",
    "gossip_host",
    "metadata_group",
    "queue_group",
    "salvage",
];

/// Crates whose top-level modules have no fixed order, but must not form a cycle.
const ACYCLIC_CRATES: &[&str] = &["broker-core", "amqp-server", "storage", "listener"];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> Option<String> {
    fs::read_to_string(repository().join(path)).ok()
}

fn load(name: &str) -> Crate {
    let source = Path::new("crates").join(name).join("src");
    let is_library = repository().join(&source).join("lib.rs").exists();
    Crate::load(
        &source.join(if is_library { "lib.rs" } else { "main.rs" }),
        &read,
    )
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

#[test]
fn no_crate_depends_on_a_higher_layer() {
    let workspace = read(Path::new("Cargo.toml")).expect("the workspace has a manifest");
    let mut manifests = Vec::new();
    for entry in fs::read_dir(repository().join("crates")).expect("`crates` can be listed") {
        let name = entry.expect("`crates` can be listed").file_name();
        let manifest = read(&Path::new("crates").join(&name).join("Cargo.toml"));
        manifests.extend(manifest.map(|text| (name.to_string_lossy().into_owned(), text)));
    }
    assert_none(&crates::violations(
        &workspace,
        &manifests,
        CRATE_LAYERS,
        TEST_KITS,
    ));
}

#[test]
fn modules_depend_only_downward() {
    for (name, order) in MODULE_ORDERS {
        let order = Vec::from_iter(order.split_whitespace());
        assert_none(&modules::order_violations(&load(name), &order));
    }
}

#[test]
fn impl_blocks_of_broker_are_in_the_module_of_their_type() {
    assert_none(&modules::impl_violations(&load("broker"), FOREIGN_IMPLS));
}

#[test]
fn only_the_wiring_of_replication_names_the_whole() {
    let broker = load("broker");
    assert_none(&modules::mentions_below(
        &broker,
        "replication",
        "Replication",
        REPLICATION_WIRING,
    ));
}

#[test]
fn the_modules_of_the_other_large_crates_form_no_cycle() {
    let cycles = ACYCLIC_CRATES
        .iter()
        .flat_map(|name| modules::cycles(&load(name)));
    assert_none(&Vec::from_iter(cycles));
}
