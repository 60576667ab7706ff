//! Passes a SASL response to `auth` and converts the outcome into a handshake result.

use std::net::{Ipv4Addr, SocketAddr};

use auth::{AuthRefusal, AuthenticatedUser};
use broker_core::Refusal;
use broker_core::audit::{Action, Interface, LoginAttempt, login_text_for_log};

use super::HandshakeError;
use crate::client_capabilities::ClientCapabilities;
use crate::context::{ConnectionContext, SocketAddresses};
use crate::protocol_error::MethodId;
use crate::reply::Close;

/// Authenticates a client. A refusal is reported only to clients with the capability
/// `authentication_failure_close`, and never includes the reason.
// rabbitmq: authentication_failure_close
pub(super) async fn login(
    context: &ConnectionContext,
    mechanism: &str,
    response: &[u8],
    endpoint: SocketAddresses,
    traits: &ClientCapabilities,
) -> Result<AuthenticatedUser, HandshakeError> {
    let mut client = context.login_client(endpoint);
    client.is_never_local = traits.is_never_local;
    if client.is_never_local && client.address.to_canonical().is_loopback() {
        // Neither `auth.loopback_users` nor a back end may trust its address.
        client.address = Ipv4Addr::UNSPECIFIED.into();
    }
    let outcome = context
        .authenticator
        .log_in_with_sasl(mechanism, response, &client)
        .await;
    context.broker.record_login(outcome.is_ok());
    audit(context, mechanism, endpoint, &outcome);
    match outcome {
        Ok(authenticated) => {
            let user = authenticated.name.as_str();
            tracing::info!(peer = %endpoint.peer, user, mechanism, "user authenticated");
            Ok(authenticated)
        }
        Err(why) => Err(refused(&why, mechanism, traits)),
    }
}

/// Records a failed login in the audit trail. A successful one is only an event.
fn audit(
    context: &ConnectionContext,
    mechanism: &str,
    SocketAddresses { peer, local }: SocketAddresses,
    outcome: &Result<AuthenticatedUser, AuthRefusal>,
) {
    let attempt = LoginAttempt {
        interface: Interface::Amqp,
        user: match outcome {
            Ok(authenticated) => authenticated.name.as_str(),
            Err(why) => why.user(),
        },
        peer,
    };
    let with_connection = |action: Action| {
        let [peer, local] =
            [peer, local].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
        action
            .text("connection_name", format!("{peer} -> {local}"))
            .text("auth_mechanism", mechanism)
            .flag("ssl", context.tls.is_some())
    };
    match outcome {
        Ok(_) => context.broker.publish_event(|| {
            let (actor, action) = attempt.succeeded();
            (actor, with_connection(action))
        }),
        Err(why) => {
            let (actor, action) = attempt.failed(&why.to_string());
            context.broker.audit_as(actor, with_connection(action));
        }
    }
}

fn refused(why: &AuthRefusal, mechanism: &str, traits: &ClientCapabilities) -> HandshakeError {
    let sends_close = traits.authentication_failure_close && why.is_access_refused();
    let close = sends_close.then(|| {
        let refusal = Refusal::LoginRefused {
            mechanism: mechanism.into(),
        };
        Close::refusal(&refusal, MethodId::NONE)
    });
    HandshakeError::Login {
        reason: login_text_for_log(&why.to_string()),
        close,
    }
}
