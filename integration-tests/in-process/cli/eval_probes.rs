//! The Erlang expressions that probes pass to `rabbitmqctl eval`.

use crate::support::TestServer;

const DOCKER_HEALTH_CHECK: &str = "
{ true, rabbit_app_booted_and_running } = { rabbit:is_booted(node()), rabbit_app_booted_and_running },
{ [], no_alarms } = { rabbit:alarms(), no_alarms },
[] /= rabbit_networking:active_listeners(),
rabbitmq_node_is_healthy.
";

#[test]
fn predicates_print_the_state_of_the_node() {
    let server = TestServer::start();
    let eval = |call: &str| server.run_words(&["eval", call]);
    for call in [
        "rabbit:is_running().",
        "rabbit:is_booted( node() ).",
        "rabbit:is_serving().",
        "rabbit_nodes:reached_target_cluster_size().",
    ] {
        assert_eq!(eval(call).ok(), "true\n", "{call}");
    }
    server.run("drain").ok();
    assert_eq!(eval("rabbit:is_serving().").ok(), "false\n");
    assert_eq!(eval("rabbit:is_running().").ok(), "true\n");
    eval("rabbit:is_running('rabbit@other').").fails_with(70);
}

#[test]
fn the_docker_health_check_fails_during_an_alarm() {
    let server = TestServer::start();
    let eval = || server.run_words(&["eval", DOCKER_HEALTH_CHECK]);
    assert_eq!(eval().ok(), "rabbitmq_node_is_healthy\n");
    server.set_disk_alarm(true);
    assert!(eval().fails_with(69).contains("not healthy"));
}
