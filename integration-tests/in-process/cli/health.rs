//! Health probes ask the node that the URL selects, and never another one.

use std::net::SocketAddr;

use crate::support::{RunOutput, TestServer};

/// Runs the program in an environment that points its probes at `other`.
fn run_beside(other: &TestServer, line: &str) -> RunOutput {
    let mut command = other.command();
    command.env("SLUICECTL_HEALTH_URL", format!("http://{}", other.metrics));
    RunOutput::of(command.args(line.split(' ')).output().expect("the program"))
}

/// Returns a URL below which a node serves nothing.
fn without_probes(address: SocketAddr) -> String {
    format!("http://{address}/elsewhere")
}

#[test]
fn a_ready_node_does_not_answer_for_the_node_of_an_option_or_a_context() {
    let (drained, ready) = (TestServer::start(), TestServer::start());
    drained.run("drain").ok();
    let (url, port) = (
        format!("http://{}", drained.metrics),
        drained.metrics.port(),
    );
    run_beside(&ready, &format!("context add drained --url {url}")).ok();
    run_beside(&ready, "context use drained").ok();
    for line in [
        format!("--url {url} health ready"),
        format!("--port {port} health ready"),
        "--context drained health ready".to_owned(),
        "health ready".to_owned(),
    ] {
        let error = run_beside(&ready, &line).fails_with(69);
        assert!(error.contains("maintenance mode"), "{line}: {error}");
    }
    assert_eq!(run_beside(&ready, "health live").ok(), "live: ok\n");
}

#[test]
fn an_address_without_probes_is_refused() {
    let server = TestServer::start();
    let url = without_probes(server.api);
    for check in ["live", "ready"] {
        let error = run_beside(&server, &format!("--url {url} health {check}")).fails_with(64);
        assert!(error.contains(&url), "{error}");
        assert!(error.contains("metrics port"), "{error}");
    }
}

#[test]
fn a_refused_login_does_not_make_another_node_answer() {
    let (drained, ready) = (TestServer::start(), TestServer::start());
    drained.run("drain").ok();
    let line = format!(
        "--url http://{} --password wrong check_running",
        drained.api
    );
    let outcome = run_beside(&ready, &line);
    assert_ne!(outcome.code, 0, "{outcome:?}");
}
