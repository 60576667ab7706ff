//! Methods that come at the wrong time or on the wrong channel.

use integration_tests::connection::open;
use integration_tests::request::{
    basic_qos, channel_close, channel_open, connection_close, queue_declare,
};
use integration_tests::{Close, Connection, Login, Method, QueueSpec, TestContext, conformance};

/// The close that follows `method` on channel `number`; channel 1 is open.
fn refused(ctx: &TestContext, number: u16, method: &Method) -> Close {
    let connection = ctx.connect();
    connection.channel(1);
    connection.send(number, method);
    connection.expect_close(0)
}

// amqp 1.5.2.1: a channel must be opened first.
#[test]
fn a_method_on_an_unopened_channel_closes_with_504() {
    conformance(|ctx| {
        let close = refused(ctx, 2, &basic_qos(1));
        let text = "CHANNEL_ERROR - expected 'channel.open'";
        assert_eq!(close, Close::connection(504, text, "basic.qos"));
    });
}

// rabbitmq: even channel.close needs an open channel.
#[test]
fn closing_an_unopened_channel_closes_with_504() {
    conformance(|ctx| {
        let close = refused(ctx, 2, &channel_close());
        let text = "CHANNEL_ERROR - expected 'channel.open'";
        assert_eq!(close, Close::connection(504, text, "channel.close"));
    });
}

// amqp 1.5.2.5: a closed channel behaves like one that was never opened.
#[test]
fn a_method_on_a_closed_channel_closes_with_504() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let channel = connection.channel(1);
        channel.close();
        channel.send(&queue_declare(&QueueSpec::passive("any")));
        let text = "CHANNEL_ERROR - expected 'channel.open'";
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(504, text, "queue.declare"));
    });
}

// amqp 1.5.2.1
#[test]
fn opening_a_channel_twice_closes_with_504() {
    conformance(|ctx| {
        let close = refused(ctx, 1, &channel_open());
        let text = "CHANNEL_ERROR - second 'channel.open' seen";
        assert_eq!(close, Close::connection(504, text, "channel.open"));
    });
}

// rabbitmq: connection.open comes once.
#[test]
fn a_second_connection_open_closes_with_504() {
    conformance(|ctx| {
        let close = refused(ctx, 0, &open("/"));
        let text = "CHANNEL_ERROR - unexpected method in connection state running";
        assert_eq!(close, Close::connection(504, text, "connection.open"));
    });
}

// rabbitmq: methods of class connection belong to channel 0.
#[test]
fn a_connection_method_on_an_open_channel_closes_with_503() {
    conformance(|ctx| {
        let close = refused(ctx, 1, &connection_close());
        let text = "COMMAND_INVALID - unimplemented method";
        assert_eq!(close, Close::connection(503, text, "connection.close"));
    });
}

// amqp 4.2.4: methods that only a server sends
#[test]
fn a_method_that_only_servers_send_closes_with_503() {
    conformance(|ctx| {
        let close = refused(ctx, 1, &Method::new("basic.qos-ok", vec![]));
        let text = "COMMAND_INVALID - unimplemented method";
        assert_eq!(close, Close::connection(503, text, "basic.qos-ok"));
    });
}

// rabbitmq: a reply without a request
#[test]
fn an_unsolicited_channel_close_ok_closes_with_503() {
    conformance(|ctx| {
        let close = refused(ctx, 1, &Method::new("channel.close-ok", vec![]));
        let text = "COMMAND_INVALID - unimplemented method";
        assert_eq!(close, Close::connection(503, text, "channel.close-ok"));
    });
}

// rabbitmq: a reply without a request
#[test]
fn an_unsolicited_flow_ok_closes_with_503() {
    conformance(|ctx| {
        let close = refused(ctx, 1, &Method::new("channel.flow-ok", vec![true.into()]));
        let text = "COMMAND_INVALID - unimplemented method";
        assert_eq!(close, Close::connection(503, text, "channel.flow-ok"));
    });
}

// amqp 4.2.6: an error on one connection does not affect others.
#[test]
fn an_error_of_one_connection_leaves_others_alone() {
    conformance(|ctx| {
        let bystander = ctx.channel();
        refused(ctx, 1, &channel_open());
        bystander.sync();
    });
}

// amqp 1.5.2.5: a channel number is in use until its close-ok arrives.
#[test]
fn opening_a_channel_before_its_close_ok_closes_with_504() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let channel = connection.channel(1);
        channel.send(&queue_declare(&QueueSpec::passive("none such")));
        channel.send(&channel_open());
        let text = "CHANNEL_ERROR - second 'channel.open' seen";
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(504, text, "channel.open"));
    });
}

/// Returns a connection that has sent tune-ok but not connection.open.
fn opening(ctx: &TestContext) -> Connection {
    let connection = Connection::dial(ctx.address());
    let tune = connection.log_in(&Login::default());
    connection.send(0, &tune.accept());
    connection
}

// rabbitmq: an authenticated client gets a close that names the error.
#[test]
fn another_method_instead_of_connection_open_gets_a_close() {
    conformance(|ctx| {
        let connection = opening(ctx);
        connection.send(0, &Method::new("connection.close-ok", vec![]));
        let text = "CHANNEL_ERROR - unexpected method in connection state opening";
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(504, text, "connection.close-ok"));
        let connection = opening(ctx);
        connection.send(1, &channel_open());
        let close = connection.expect_close(0);
        let text = "UNEXPECTED_FRAME - type 1, all octets = <<0,20,0,10,0>>";
        assert_eq!((close.code, &*close.text, close.fault), (505, text, (0, 0)));
    });
}
