//! Describes a login attempt. All of its text comes from a client that is not authenticated.
// rabbitmq: user.authentication.success and user.authentication.failure

use std::net::SocketAddr;

use super::{Action, Actor, Category, Interface};
use crate::names::{NAME_BYTES_MAX, UserName};
use crate::secrets::{with_uri_addresses, without_secrets, without_tokens};
use crate::shortening::{shortened, shortened_in_middle};

/// Leaves room for a name of the maximum length and for the answers of several back ends.
const LOGGED_BYTES_MAX: usize = 1_024;

/// Prepares for the log the name that a client has tried, or a refusal that quotes it.
pub fn login_text_for_log(text: &str) -> String {
    shortened_in_middle(&with_uri_addresses(&without_tokens(text)), LOGGED_BYTES_MAX)
}

/// An attempt to log in.
#[derive(Clone, Copy, Debug)]
pub struct LoginAttempt<'a> {
    /// The interface that the client used.
    pub interface: Interface,
    /// The name that it gave. Empty if it gave none, as with a token.
    pub user: &'a str,
    /// Its address.
    pub peer: SocketAddr,
}

impl LoginAttempt<'_> {
    /// Describes the attempt as accepted.
    pub fn succeeded(self) -> (Actor, Action) {
        self.describe("user.authentication.success")
    }

    /// Describes the attempt as refused for this reason.
    pub fn failed(self, error: &str) -> (Actor, Action) {
        let (actor, action) = self.describe("user.authentication.failure");
        // The reason quotes the user name, and names the back ends by URLs without credentials.
        // Treating it as one URI would remove the text between such a URL and an email address.
        let error = if without_secrets(self.user) == self.user {
            without_tokens(error)
        } else {
            without_secrets(error).into_owned()
        };
        (actor, action.text("error", error))
    }

    fn describe(self, name: &'static str) -> (Actor, Action) {
        // A client may send its token or its URI in place of the user name.
        let user = shortened(&without_secrets(self.user), NAME_BYTES_MAX);
        let action = Action::named(name, None, &user)
            .category(Category::Login)
            .text("peer_host", self.peer.ip().to_canonical().to_string())
            .number("peer_port", self.peer.port());
        let user = (!user.is_empty()).then(|| UserName::new(&user));
        (Actor::client(self.interface, user, self.peer), action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_place_of_the_user_name_is_not_recorded() {
        let token = "eyJhbGciOiJub25lIn0.e30.c2ln";
        let attempt = LoginAttempt {
            interface: Interface::Amqp,
            user: token,
            peer: "[::ffff:192.0.2.7]:4000".parse().unwrap(),
        };
        let record = attempt.failed(&format!("user {token:?} does not exist"));
        let shown = format!("{record:?}");
        assert!(
            !shown.contains("eyJ") && shown.contains("192.0.2.7:4000"),
            "{shown}"
        );
    }

    #[test]
    fn a_logged_refusal_of_a_long_name_keeps_its_reason() {
        let logged = login_text_for_log(&format!("user {:?} does not exist", "n".repeat(60_000)));
        assert!(logged.len() <= LOGGED_BYTES_MAX && logged.ends_with("does not exist"));
        let logged = login_text_for_log("user amqp://ann:pw@host does not exist");
        assert_eq!(logged, "user amqp://host does not exist");
    }

    #[test]
    fn a_reason_is_redacted_only_if_the_user_name_has_a_secret() {
        for (user, is_kept) in [("ann@example.com", true), ("amqp://ann:pw@host", false)] {
            let attempt = LoginAttempt {
                interface: Interface::Amqp,
                user,
                peer: "192.0.2.7:4000".parse().unwrap(),
            };
            let error = format!("ldaps://host has no entry for {user}");
            let shown = format!("{:?}", attempt.failed(&error));
            assert_eq!(shown.contains(&error), is_kept, "{shown}");
            assert!(!shown.contains(":pw"), "{shown}");
        }
    }
}
