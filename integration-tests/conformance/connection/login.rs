//! Authentication: the SASL mechanisms, and how a failed login is reported.

use integration_tests::connection::{TIMEOUT, WaitError, amqplain_response};
use integration_tests::{Close, Connection, Login, Table, TestContext, conformance};

/// The close for a failed login. It does not reveal what was wrong with the credentials.
fn refusal(mechanism: &str) -> Close {
    let text = format!(
        "ACCESS_REFUSED - Login was refused using authentication mechanism {mechanism}. \
         For details see the broker logfile."
    );
    Close::connection(403, text, "")
}

/// Sends a start-ok that must fail. Returns the result: a connection.close or a closed socket.
fn start_ok(ctx: &TestContext, login: &Login, mechanism: &str, response: &[u8]) -> WaitError {
    let connection = Connection::dial(ctx.address());
    connection.start();
    connection.send(0, &login.start_ok_by(mechanism, response));
    let received = connection.wait_within(0, &["connection.tune"], TIMEOUT);
    received.expect_err("The broker must not let this client in.")
}

// amqp 4.1: PLAIN
#[test]
fn guest_can_log_in_with_plain() {
    conformance(|ctx| {
        let connection = Connection::dial(ctx.address());
        connection.start();
        connection.send(0, &Login::default().start_ok_by("PLAIN", b"\0guest\0guest"));
        connection.expect_tune();
    });
}

// rabbitmq: AMQPLAIN carries a table without its length.
#[test]
fn guest_can_log_in_with_amqplain() {
    conformance(|ctx| {
        let connection = Connection::dial(ctx.address());
        connection.start();
        let response = amqplain_response("guest", "guest");
        connection.send(0, &Login::default().start_ok_by("AMQPLAIN", &response));
        connection.expect_tune();
    });
}

// rabbitmq: ANONYMOUS logs in as the user that the configuration names.
#[test]
fn an_anonymous_login_succeeds() {
    conformance(|ctx| {
        let connection = Connection::dial(ctx.address());
        connection.start();
        connection.send(0, &Login::default().start_ok_by("ANONYMOUS", b""));
        connection.expect_tune();
    });
}

// rabbitmq: capability authentication_failure_close
#[test]
fn a_wrong_password_closes_with_403_if_the_client_has_the_capability() {
    conformance(|ctx| {
        let received = start_ok(ctx, &Login::default(), "PLAIN", b"\0guest\0wrong");
        assert_eq!(received, WaitError::Closed(refusal("PLAIN")));
    });
}

// rabbitmq: capability authentication_failure_close
#[test]
fn an_unknown_user_gets_the_same_error_as_a_wrong_password() {
    conformance(|ctx| {
        let received = start_ok(ctx, &Login::default(), "PLAIN", b"\0nobody\0guest");
        assert_eq!(received, WaitError::Closed(refusal("PLAIN")));
    });
}

// rabbitmq: capability authentication_failure_close
#[test]
fn a_wrong_amqplain_password_closes_with_403() {
    conformance(|ctx| {
        let response = amqplain_response("guest", "wrong");
        let received = start_ok(ctx, &Login::default(), "AMQPLAIN", &response);
        assert_eq!(received, WaitError::Closed(refusal("AMQPLAIN")));
    });
}

// amqp 1.4.2.2: without authentication_failure_close, the broker only closes the socket.
#[test]
fn a_wrong_password_closes_the_socket_silently_without_the_capability() {
    conformance(|ctx| {
        let login = Login {
            capabilities: Table::default(),
            ..Login::default()
        };
        let received = start_ok(ctx, &login, "PLAIN", b"\0guest\0wrong");
        assert_eq!(received, WaitError::Gone(vec![]));
    });
}

// rabbitmq: a mechanism that was not offered
#[test]
fn an_unknown_mechanism_closes_the_socket_silently() {
    conformance(|ctx| {
        let received = start_ok(ctx, &Login::default(), "GSSAPI", b"whatever");
        assert_eq!(received, WaitError::Gone(vec![]));
    });
}

// rabbitmq: PLAIN takes no authorization identity.
#[test]
fn plain_with_an_authorization_identity_closes_the_socket_silently() {
    conformance(|ctx| {
        let received = start_ok(ctx, &Login::default(), "PLAIN", b"admin\0guest\0guest");
        assert_eq!(received, WaitError::Gone(vec![]));
    });
}

// rabbitmq: a PLAIN response has exactly two fields.
#[test]
fn plain_with_more_fields_than_two_closes_the_socket_silently() {
    conformance(|ctx| {
        let received = start_ok(ctx, &Login::default(), "PLAIN", b"\0guest\0guest\0more");
        assert_eq!(received, WaitError::Gone(vec![]));
    });
}
