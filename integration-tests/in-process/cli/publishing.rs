//! The delivery mode of the messages that `publish` sends.

use crate::support::TestServer;

#[test]
fn a_message_is_persistent_unless_it_has_another_delivery_mode() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    let link = r#"ln -s "$(command -v sluicectl)" rabbitmqadmin"#;
    server.run_in_shell(link).ok();
    for (line, mode) in [
        ("sluicectl publish -k q x", 2),
        ("sluicectl publish -k q x --property priority=1", 2),
        ("sluicectl publish -k q x --property delivery_mode=1", 1),
        (
            r#"sluicectl publish -k q x --properties '{"delivery_mode": 1}'"#,
            1,
        ),
        ("./rabbitmqadmin publish routing_key=q payload=x", 2),
        (
            r#"./rabbitmqadmin publish routing_key=q payload=x properties='{"delivery_mode":1}'"#,
            1,
        ),
    ] {
        server.run_in_shell(line).ok();
        let got = server.run("get q --ack ack").ok();
        assert!(
            got.contains(&format!("delivery_mode: {mode}\n")),
            "{line}: {got}"
        );
    }
}
