//! A new virtual host inherits nothing from a deleted one of the same name.

use integration_tests::{
    BrokerProcess, Channel, Connection, ExchangeSpec, Login, Properties, Publication, QueueSpec,
    expect_soon,
};
use serde_json::json;

/// Long enough for a message to be waiting still when its virtual host has been replaced.
const DELAY_MS: i32 = 3_000;

fn connect(broker: &BrokerProcess) -> Channel {
    Connection::open_as(broker.address(), &Login::in_vhost("tenant")).channel(1)
}

fn create_vhost(broker: &BrokerProcess) -> Channel {
    let http = broker.http();
    http.put("/api/vhosts/tenant", &json!({}));
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    http.put("/api/permissions/tenant/guest", &all);
    connect(broker)
}

fn delete_vhost(broker: &BrokerProcess) {
    broker.http().delete("/api/vhosts/tenant");
}

/// Declares the exchange `x` and binds the queue `q` to it.
fn declare(channel: &Channel, exchange: &ExchangeSpec) {
    channel.declare_exchange(exchange);
    channel.declare(&QueueSpec::durable("q"));
    channel.bind("q", "x", "");
}

fn delayed(exchange: ExchangeSpec) -> ExchangeSpec {
    exchange.argument("x-delayed-type", "fanout")
}

fn delay(channel: &Channel, text: &str) {
    let properties = Properties::persistent().header("x-delay", DELAY_MS);
    assert!(channel.publish_confirmed(&Publication::new("x", "", text).with(properties)));
}

#[test]
fn deleting_a_vhost_deletes_its_delayed_messages() {
    for spec in [ExchangeSpec::durable, ExchangeSpec::transient] {
        let exchange = delayed(spec("x", "x-delayed-message"));
        let broker = BrokerProcess::start();
        let old = create_vhost(&broker);
        declare(&old, &exchange);
        delay(&old, "old");
        delete_vhost(&broker);
        let new = create_vhost(&broker);
        declare(&new, &exchange);
        delay(&new, "new");
        assert_eq!(new.get_soon("q").text(), "new");
    }
}

#[test]
fn delayed_messages_of_a_deleted_vhost_do_not_return_with_a_restart() {
    let exchange = delayed(ExchangeSpec::durable("x", "x-delayed-message"));
    let mut broker = BrokerProcess::start();
    let old = create_vhost(&broker);
    declare(&old, &exchange);
    delay(&old, "old");
    delete_vhost(&broker);
    declare(&create_vhost(&broker), &exchange);
    broker.kill9();
    broker.restart();
    let new = connect(&broker);
    delay(&new, "new");
    assert_eq!(new.get_soon("q").text(), "new");
}

#[test]
fn deleting_a_vhost_deletes_its_exchange_history() {
    let exchange = ExchangeSpec::durable("x", "x-recent-history");
    let broker = BrokerProcess::start();
    let old = create_vhost(&broker);
    declare(&old, &exchange);
    assert!(old.publish_confirmed(&Publication::new("x", "", "old")));
    delete_vhost(&broker);
    let new = create_vhost(&broker);
    declare(&new, &exchange);
    assert!(new.publish_confirmed(&Publication::new("x", "", "new")));
    assert_eq!(new.take_all("q"), ["new"]);
}

#[test]
fn deleting_a_vhost_deletes_its_incidents() {
    let broker = BrokerProcess::start();
    let old = create_vhost(&broker);
    let full = QueueSpec::durable("full").argument("x-max-length", 0);
    old.declare(&full.argument("x-overflow", "reject-publish"));
    assert!(!old.publish_confirmed(&Publication::to_queue("full", "m")));
    let incidents = || broker.http().get("/api/incidents/tenant");
    expect_soon("an incident", &true, || incidents()[0].is_object());
    delete_vhost(&broker);
    create_vhost(&broker);
    assert_eq!(incidents(), json!([]));
}

#[test]
fn deleting_a_vhost_resets_its_message_counts() {
    let broker = BrokerProcess::start();
    let old = create_vhost(&broker);
    old.declare(&QueueSpec::durable("q"));
    old.put_all("q", ["a", "b", "c"]);
    delete_vhost(&broker);
    // Its channel ends after the virtual host.
    old.connection().drop_socket();
    let new = create_vhost(&broker);
    new.declare(&QueueSpec::durable("q"));
    new.put_all("q", ["d"]);
    expect_soon("publishes of the new virtual host", &Some(1), || {
        let vhost = broker.http().get("/api/vhosts/tenant");
        vhost["message_stats"]["publish"].as_u64()
    });
}
