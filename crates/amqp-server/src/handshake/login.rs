//! Passes a SASL response to `auth` and converts the outcome into a handshake result.

use auth::{AuthOutcome, AuthRefusal};
use broker_core::{Refusal, UserName};

use super::HandshakeFault;
use crate::client_capabilities::ClientTraits;
use crate::context::{Context, Endpoint};
use crate::protocol_error::MethodId;
use crate::reply::Close;

/// Authenticates a client. A refusal is reported only to clients with the capability
/// `authentication_failure_close`, and never includes the reason.
// rabbitmq: authentication_failure_close
pub(super) fn login(
    context: &Context,
    mechanism: &str,
    response: &[u8],
    endpoint: Endpoint,
    traits: &ClientTraits,
) -> Result<UserName, HandshakeFault> {
    let outcome = context
        .authenticator
        .authenticate(mechanism, response, context.client(endpoint));
    let let_in = matches!(outcome, AuthOutcome::Authenticated { .. });
    context.broker.note_login(let_in);
    match outcome {
        AuthOutcome::Authenticated { user, .. } => {
            tracing::info!(peer = %endpoint.peer, user, mechanism, "user authenticated");
            Ok(UserName::new(user))
        }
        AuthOutcome::Refused(why) => Err(refused(&why, mechanism, traits)),
    }
}

fn refused(why: &AuthRefusal, mechanism: &str, traits: &ClientTraits) -> HandshakeFault {
    let may_hear = traits.authentication_failure_close && why.is_access_refused();
    let close = may_hear.then(|| {
        let refusal = Refusal::LoginRefused {
            mechanism: mechanism.into(),
        };
        Close::refusal(&refusal, MethodId::NONE)
    });
    HandshakeFault::Login {
        reason: why.to_string(),
        close,
    }
}
