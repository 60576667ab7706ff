//! Tests of logins against a small in-memory user directory.

use std::assert_matches;
use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;

struct Users(HashMap<&'static str, UserRecord>);

impl UserDirectory for Users {
    fn user(&self, name: &str) -> Option<UserRecord> {
        self.0.get(name).cloned()
    }
}

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

fn record(algorithm: HashingAlgorithm, password: &str) -> UserRecord {
    UserRecord {
        password_hash: HashedPassword::new(algorithm, password.as_bytes())
            .to_string()
            .into(),
        hashing_algorithm: algorithm.name().into(),
        tags: vec!["monitoring".into()],
    }
}

fn users() -> Arc<Users> {
    let sha256 = HashingAlgorithm::Sha256;
    let damaged = UserRecord {
        password_hash: "kI3G".into(),
        ..record(sha256, "x")
    };
    let unknown_algorithm = UserRecord {
        hashing_algorithm: "rot13".into(),
        ..record(sha256, "x")
    };
    Arc::new(Users(HashMap::from([
        ("guest", record(sha256, "guest")),
        ("admin", record(sha256, "guest")),
        ("alice", record(sha256, "wonderland")),
        ("bob", record(HashingAlgorithm::Sha512, "builder")),
        ("old", record(HashingAlgorithm::Md5, "age")),
        ("empty", record(sha256, "")),
        ("certificate", UserRecord::default()),
        ("damaged", damaged),
        ("strange", unknown_algorithm),
    ])))
}

fn authenticator(policy: AuthPolicy) -> Authenticator {
    Authenticator::new(policy, users())
}

/// Returns the result of a login that must not wait, as none with a fast hash does.
fn at_once(login: impl Future<Output = AuthOutcome>) -> AuthOutcome {
    match pin!(login).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => panic!("the login waits"),
    }
}

impl Authenticator {
    fn sasl(
        &self,
        mechanism: &str,
        response: &[u8],
        client: impl Into<LoginClient>,
    ) -> AuthOutcome {
        at_once(self.authenticate(mechanism, response, client))
    }
}

fn plain(response: &str, peer: IpAddr) -> AuthOutcome {
    authenticator(AuthPolicy::default()).sasl("PLAIN", response.as_bytes(), peer)
}

#[track_caller]
fn refused(outcome: AuthOutcome) -> AuthRefusal {
    match outcome {
        AuthOutcome::Refused(refusal) => refusal,
        AuthOutcome::Authenticated { user, .. } => panic!("{user} was let in"),
    }
}

#[test]
fn a_correct_password_logs_in_with_any_hash_algorithm() {
    for (user, password) in [("alice", "wonderland"), ("bob", "builder"), ("old", "age")] {
        let outcome = plain(&format!("\0{user}\0{password}"), REMOTE);
        let tags = vec!["monitoring".into()];
        assert_eq!(
            outcome,
            AuthOutcome::Authenticated {
                user: user.to_owned(),
                tags
            }
        );
    }
}

#[test]
fn refusals_have_a_reason_for_the_log() {
    let cases = [
        (
            "\0alice\0looking-glass",
            "wrong password for user \"alice\"",
        ),
        ("\0alice\0", "wrong password for user \"alice\""),
        ("\0empty\0", "wrong password for user \"empty\""),
        ("\0nobody\0x", "user \"nobody\" does not exist"),
        ("\0\0", "user \"\" does not exist"),
        (
            "\0certificate\0",
            "user \"certificate\" has no password and cannot log in with one",
        ),
        (
            "\0damaged\0x",
            "user \"damaged\" cannot log in: the stored password hash is invalid: expected the \
             base64 encoding of a salt and a hash of the user's hashing algorithm; set the \
             password again",
        ),
        (
            "\0strange\0x",
            "user \"strange\" cannot log in: unknown password hashing algorithm \"rot13\"",
        ),
    ];
    for (response, expected) in cases {
        let refusal = refused(plain(response, LOOPBACK));
        assert_eq!(refusal.to_string(), expected);
        assert!(refusal.is_access_refused(), "{expected}");
    }
}

#[test]
fn a_name_that_is_not_utf8_is_an_unknown_user() {
    let outcome = authenticator(AuthPolicy::default()).sasl("PLAIN", b"\0\xff\0x", LOOPBACK);
    let user = "\u{fffd}".to_owned();
    assert_eq!(refused(outcome), AuthRefusal::UnknownUser { user });
}

#[test]
fn loopback_users_log_in_from_loopback_only() {
    let mapped = Ipv4Addr::LOCALHOST.to_ipv6_mapped();
    let loopback_peers = [
        LOOPBACK,
        "127.9.9.9".parse().expect("an address"),
        Ipv6Addr::LOCALHOST.into(),
        mapped.into(),
    ];
    for peer in loopback_peers {
        assert!(
            matches!(
                plain("\0guest\0guest", peer),
                AuthOutcome::Authenticated { .. }
            ),
            "{peer}"
        );
    }
    let refusal = refused(plain("\0guest\0guest", REMOTE));
    assert_eq!(
        refusal,
        AuthRefusal::LoopbackOnly {
            user: "guest".to_owned(),
            peer: REMOTE
        }
    );
    assert!(refusal.is_access_refused());
    assert_eq!(
        refusal.to_string(),
        "user \"guest\" can only connect via localhost (a loopback address), but connected from 192.0.2.7; \
         log in as another user, or set auth.loopback_users to a list without this one"
    );
}

#[test]
fn a_wrong_remote_password_does_not_reveal_the_loopback_rule() {
    let refusal = refused(plain("\0guest\0wrong", REMOTE));
    assert_eq!(
        refusal,
        AuthRefusal::WrongPassword {
            user: "guest".to_owned()
        }
    );
}

#[test]
fn empty_loopback_users_allows_remote_logins() {
    let policy = AuthPolicy {
        loopback_users: vec![],
        guest_password_from: GuestPasswordFrom::Anywhere,
        ..AuthPolicy::default()
    };
    let outcome = authenticator(policy).sasl("PLAIN", b"\0guest\0guest", REMOTE);
    assert_matches!(outcome, AuthOutcome::Authenticated { .. });
}

#[test]
fn anonymous_logs_in_as_the_configured_user_and_is_bound_by_its_rules() {
    let default = authenticator(AuthPolicy::default());
    let outcome = default.sasl("ANONYMOUS", b"whatever", LOOPBACK);
    assert_matches!(outcome, AuthOutcome::Authenticated { user, .. } if user == "guest");

    let refusal = refused(default.sasl("ANONYMOUS", b"", REMOTE));
    assert_eq!(
        refusal,
        AuthRefusal::LoopbackOnly {
            user: "guest".to_owned(),
            peer: REMOTE
        }
    );

    let anonymous = Some(("guest".to_owned(), "changed".to_owned()));
    let changed = authenticator(AuthPolicy {
        anonymous,
        ..AuthPolicy::default()
    });
    let refusal = refused(changed.sasl("ANONYMOUS", b"", LOOPBACK));
    assert_eq!(
        refusal,
        AuthRefusal::WrongPassword {
            user: "guest".to_owned()
        }
    );
}

#[test]
fn usable_mechanisms_are_offered_in_rabbitmqs_order() {
    let offer = |policy| authenticator(policy).offered_mechanisms(true);
    assert_eq!(offer(AuthPolicy::default()), "ANONYMOUS AMQPLAIN PLAIN");
    let anonymous = None;
    assert_eq!(
        offer(AuthPolicy {
            anonymous,
            ..AuthPolicy::default()
        }),
        "AMQPLAIN PLAIN"
    );
    let mechanisms = vec![Mechanism::Plain, Mechanism::AmqPlain, Mechanism::Plain];
    assert_eq!(
        offer(AuthPolicy {
            mechanisms,
            ..AuthPolicy::default()
        }),
        "AMQPLAIN PLAIN"
    );
}

#[test]
fn a_mechanism_that_is_not_offered_is_a_protocol_error() {
    let mechanisms = vec![Mechanism::AmqPlain];
    let narrow = authenticator(AuthPolicy {
        mechanisms,
        ..AuthPolicy::default()
    });
    for mechanism in ["PLAIN", "EXTERNAL", "", "amqplain"] {
        let refusal = refused(narrow.sasl(mechanism, b"\0guest\0guest", LOOPBACK));
        assert!(!refusal.is_access_refused());
        assert_eq!(
            refusal.to_string(),
            format!("authentication mechanism {mechanism:?} is not enabled")
        );
    }
}

#[test]
fn a_malformed_sasl_response_is_a_protocol_error() {
    let refusal = refused(plain("guest\0guest\0guest", LOOPBACK));
    assert_eq!(refusal, AuthRefusal::Malformed(MalformedResponse::Plain));
    assert!(!refusal.is_access_refused());
}

#[test]
fn passwords_over_http_follow_the_same_rules() {
    let authenticator = authenticator(AuthPolicy::default());
    let check = |user, password: &str, peer| {
        at_once(authenticator.check_password(user, password.as_bytes(), peer))
    };
    assert_matches!(
        check("alice", "wonderland", REMOTE),
        AuthOutcome::Authenticated { .. }
    );
    refused(check("alice", "", REMOTE));
    refused(check("guest", "guest", REMOTE));
}

#[test]
fn a_password_does_not_print_in_a_dump_of_the_policy() {
    let anonymous = Some(("somebody".to_owned(), "hunter2".to_owned()));
    let dump = format!(
        "{:?}",
        AuthPolicy {
            anonymous,
            ..AuthPolicy::default()
        }
    );
    assert!(
        dump.contains("somebody") && !dump.contains("hunter2"),
        "{dump}"
    );
}

/// Returns an authenticator that offers EXTERNAL and PLAIN.
fn with_external() -> Authenticator {
    let mechanisms = vec![Mechanism::External, Mechanism::Plain];
    authenticator(AuthPolicy {
        mechanisms,
        ..AuthPolicy::default()
    })
}

fn certified(name: &str, address: IpAddr) -> LoginClient {
    LoginClient {
        address,
        certificate_name: Some(name.to_owned()),
        is_never_local: false,
    }
}

#[test]
fn external_is_offered_only_with_a_client_certificate() {
    let external = with_external();
    assert_eq!(external.offered_mechanisms(false), "PLAIN");
    assert_eq!(external.offered_mechanisms(true), "PLAIN EXTERNAL");
}

#[test]
fn external_logs_in_the_certificates_user_without_a_password() {
    let external = with_external();
    let log_in = |client: LoginClient| external.sasl("EXTERNAL", b"ignored", client);
    let AuthOutcome::Authenticated { user, .. } = log_in(certified("certificate", REMOTE)) else {
        panic!("the user exists");
    };
    assert_eq!(user, "certificate");
    let unknown = refused(log_in(certified("nobody", REMOTE)));
    assert!(unknown.is_access_refused(), "{unknown}");
    let unnamed = refused(log_in(REMOTE.into()));
    assert_eq!(unnamed, AuthRefusal::NoCertificateName);
    let refusal = refused(log_in(certified("guest", REMOTE)));
    assert!(
        matches!(refusal, AuthRefusal::LoopbackOnly { .. }),
        "{refusal}"
    );
}

#[test]
fn set_policy_applies_to_every_clone() {
    let one = authenticator(AuthPolicy::default());
    let other = one.clone();
    one.set_policy(AuthPolicy {
        loopback_users: Vec::new(),
        guest_password_from: GuestPasswordFrom::Anywhere,
        mechanisms: vec![Mechanism::Plain],
        ..AuthPolicy::default()
    });
    assert_eq!(other.offered_mechanisms(false), "PLAIN");
    let outcome = other.sasl("PLAIN", b"\0guest\0guest", REMOTE);
    assert!(
        matches!(outcome, AuthOutcome::Authenticated { .. }),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn the_password_guest_is_restricted_under_any_name_and_mechanism() {
    let image = authenticator(AuthPolicy {
        mechanisms: vec![Mechanism::Anonymous, Mechanism::External, Mechanism::Plain],
        loopback_users: Vec::new(),
        guest_password_from: GuestPasswordFrom::PrivateNetworks,
        anonymous: Some(("admin".to_owned(), "guest".to_owned())),
    });
    let private = certified("admin", Ipv4Addr::new(172, 17, 0, 1).into());
    let link = LoginClient {
        is_never_local: true,
        ..private.clone()
    };
    let public = certified("admin", REMOTE);
    for mechanism in ["PLAIN", "ANONYMOUS", "EXTERNAL"] {
        let response = b"\0admin\0guest";
        let accepted = image.log_in_with_sasl(mechanism, response, &private).await;
        assert!(accepted.is_ok(), "{mechanism}");
        for client in [&link, &public] {
            let outcome = image.log_in_with_sasl(mechanism, response, client).await;
            assert_matches!(outcome.err(), Some(AuthRefusal::GuestPassword { .. }));
        }
    }
    let response = b"\0alice\0wonderland";
    let other = image.log_in_with_sasl("PLAIN", response, &link).await;
    assert!(other.is_ok());
}

#[tokio::test]
async fn a_pbkdf2_user_logs_in_by_the_same_rules() {
    let slow = |password| record(HashingAlgorithm::Pbkdf2Sha256, password);
    let users = HashMap::from([("carol", slow("secret")), ("admin", slow("guest"))]);
    let policy = AuthPolicy {
        mechanisms: vec![Mechanism::External],
        ..AuthPolicy::default()
    };
    let authenticator = Authenticator::new(policy, Arc::new(Users(users)));
    let check = async |user: &str, password: &str| {
        authenticator
            .check_password(user, password.as_bytes(), REMOTE)
            .await
    };
    assert_matches!(
        refused(check("carol", "other").await),
        AuthRefusal::WrongPassword { .. }
    );
    assert_matches!(
        check("carol", "secret").await,
        AuthOutcome::Authenticated { .. }
    );
    assert_matches!(
        refused(check("admin", "guest\0").await),
        AuthRefusal::WrongPassword { .. }
    );
    assert_matches!(
        refused(check("admin", "guest").await),
        AuthRefusal::GuestPassword { .. }
    );

    let by_certificate =
        |user: &str| authenticator.authenticate("EXTERNAL", b"", certified(user, REMOTE));
    assert_matches!(
        by_certificate("carol").await,
        AuthOutcome::Authenticated { .. }
    );
    assert_matches!(
        refused(by_certificate("admin").await),
        AuthRefusal::GuestPassword { .. }
    );
}
