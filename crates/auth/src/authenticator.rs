//! Authenticates logins: chooses the SASL mechanisms to offer, verifies passwords and certificate
//! names, and restricts the addresses of loopback users and of the password `guest`.

mod chained;

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::backend::InternalBackend;
use crate::chain::{Chain, ChainLink};
use crate::guest_password::{GUEST, GuestPasswordFrom};
use crate::mechanism::{Credentials, MalformedResponse, Mechanism};
use crate::password::{HashedPassword, HashingAlgorithm, InvalidHash, UnknownAlgorithm};

pub use chained::LoginExplanation;

/// The store of users. It is queried on each login and returns a copy, so that no lock is held
/// while a password is hashed.
pub trait UserDirectory: Send + Sync {
    /// Returns the user with this name, if there is one.
    fn user(&self, name: &str) -> Option<UserRecord>;
}

/// A stored user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserRecord {
    /// The stored form of a [`HashedPassword`]; empty for a user that cannot log in by password.
    pub password_hash: Box<str>,
    /// RabbitMQ's name of the hashing algorithm.
    pub hashing_algorithm: Box<str>,
    /// The user's tags, which control access to the HTTP API.
    pub tags: Vec<Box<str>>,
}

impl UserRecord {
    pub(crate) fn stored_hash(&self) -> Result<HashedPassword, DamagedHash> {
        let algorithm: HashingAlgorithm = self.hashing_algorithm.parse()?;
        Ok(HashedPassword::parse(algorithm, &self.password_hash)?)
    }
}

/// The operator's authentication settings.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthPolicy {
    /// The enabled SASL mechanisms.
    pub mechanisms: Vec<Mechanism>,
    /// The users that may connect only from a loopback address.
    pub loopback_users: Vec<String>,
    /// Where an account with the password `guest` may connect from, whatever its name.
    pub guest_password_from: GuestPasswordFrom,
    /// The user name and password that ANONYMOUS logs in with. `None` disables the mechanism. The
    /// password is verified like any other, so changing the user's password ends anonymous logins.
    pub anonymous: Option<(String, String)>,
}

impl Default for AuthPolicy {
    /// Returns the policy of the default settings.
    fn default() -> Self {
        let guest = || GUEST.to_owned();
        Self {
            mechanisms: vec![Mechanism::Anonymous, Mechanism::AmqPlain, Mechanism::Plain],
            loopback_users: vec![guest()],
            guest_password_from: GuestPasswordFrom::Loopback,
            anonymous: Some((guest(), guest())),
        }
    }
}

impl std::fmt::Debug for AuthPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        f.debug_struct("AuthPolicy")
            .field("mechanisms", &self.mechanisms)
            .field("loopback_users", &self.loopback_users)
            .field("guest_password_from", &self.guest_password_from)
            .field("anonymous", &self.anonymous.as_ref().map(|(user, _)| user))
            .finish()
    }
}

/// The result of a login attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthOutcome {
    /// The login succeeded.
    Authenticated {
        /// The user name.
        user: String,
        /// The user's tags, which control access to the HTTP API.
        tags: Vec<Box<str>>,
    },
    /// The login failed.
    Refused(AuthRefusal),
}

/// Why a login failed. The reason is only logged: clients learn only that they were refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRefusal {
    /// The mechanism does not exist or is not enabled.
    #[error("authentication mechanism {mechanism:?} is not enabled")]
    MechanismNotOffered {
        /// The mechanism name that the client sent.
        mechanism: String,
    },
    /// The client chose EXTERNAL but presented no certificate with a usable name.
    #[error("the client did not present a certificate with the name that `tls.login_from` selects")]
    NoCertificateName,
    /// The SASL response is not in the mechanism's format.
    #[error(transparent)]
    Malformed(#[from] MalformedResponse),
    /// There is no such user.
    #[error("user {user:?} does not exist")]
    UnknownUser {
        /// The user name, with invalid UTF-8 replaced.
        user: String,
    },
    /// The password is wrong, or empty.
    #[error("wrong password for user {user:?}")]
    WrongPassword {
        /// The user name.
        user: String,
    },
    /// The user has no password.
    #[error("user {user:?} has no password and cannot log in with one")]
    NoPasswordLogin {
        /// The user name.
        user: String,
    },
    /// No link of a chain with external back ends accepted the login.
    #[error("no back end accepted user {user:?} ({reasons})")]
    NotAccepted {
        /// The user name. It is empty for a bearer token.
        user: String,
        /// What each back end answered.
        reasons: String,
    },
    /// The user may connect only from a loopback address.
    #[error(
        "user {user:?} can only connect via localhost (a loopback address), but connected from {peer}; \
         log in as another user, or set auth.loopback_users to a list without this one"
    )]
    LoopbackOnly {
        /// The user name.
        user: String,
        /// The client's address.
        peer: IpAddr,
    },
    /// The user's password is the well-known one, which is not accepted from this address.
    #[error(
        "user {user:?} has the default password, which is not accepted from {peer}; change it with \
         `sluicectl change_password`, or set auth.loopback_users to [] to accept it from everywhere"
    )]
    GuestPassword {
        /// The user name.
        user: String,
        /// The client's address.
        peer: IpAddr,
    },
    /// The stored password hash is invalid. This is a problem of the broker, not of the client.
    #[error("user {user:?} cannot log in: {hash}")]
    DamagedHash {
        /// The user name.
        user: String,
        /// What is wrong with the hash.
        hash: DamagedHash,
    },
}

/// What is wrong with a stored hash.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DamagedHash {
    /// The hashing algorithm is unknown.
    #[error(transparent)]
    Algorithm(#[from] UnknownAlgorithm),
    /// The hash cannot be decoded.
    #[error(transparent)]
    Hash(#[from] InvalidHash),
}

impl AuthRefusal {
    /// Returns the user name that was refused, or an empty one if the client gave none.
    pub fn user(&self) -> &str {
        match self {
            Self::UnknownUser { user }
            | Self::WrongPassword { user }
            | Self::NoPasswordLogin { user }
            | Self::NotAccepted { user, .. }
            | Self::LoopbackOnly { user, .. }
            | Self::GuestPassword { user, .. }
            | Self::DamagedHash { user, .. } => user,
            Self::MechanismNotOffered { .. } | Self::NoCertificateName | Self::Malformed(_) => "",
        }
    }

    /// Returns whether the refusal may be reported to the client with 403 `ACCESS_REFUSED`. The
    /// other refusals are protocol errors, and the client gets no reply to them.
    // rabbitmq: access_control
    pub const fn is_access_refused(&self) -> bool {
        !matches!(self, Self::MechanismNotOffered { .. } | Self::Malformed(_))
    }
}

/// The address of a client that logs in, and the name in its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginClient {
    /// The client's address.
    pub address: IpAddr,
    /// The name in the client's TLS certificate, if it presented one.
    pub certificate_name: Option<String>,
    /// Whether the client connects on behalf of somebody else, who must not gain from its address.
    pub is_never_local: bool,
}

impl From<IpAddr> for LoginClient {
    fn from(address: IpAddr) -> Self {
        Self {
            address,
            certificate_name: None,
            is_never_local: false,
        }
    }
}

/// Authenticates logins. It is cheap to clone, and clones share one policy.
#[derive(Clone)]
pub struct Authenticator {
    policy: Arc<ArcSwap<AuthPolicy>>,
    internal: InternalBackend,
    chain: Arc<Chain>,
}

/// The user that a SASL response names. It has no password if a certificate has proven the name.
struct Claim {
    user: Vec<u8>,
    password: Option<Vec<u8>>,
}

impl Authenticator {
    /// Creates an authenticator that looks users up in `directory`.
    pub fn new(policy: AuthPolicy, directory: Arc<dyn UserDirectory>) -> Self {
        let internal = InternalBackend::new(directory);
        let link = ChainLink {
            authentication: Arc::new(internal.clone()),
            authorization: None,
        };
        Self {
            policy: Arc::new(ArcSwap::from_pointee(normalize(policy))),
            internal,
            chain: Arc::new(Chain::new(vec![link], None)),
        }
    }

    /// Replaces the policy for all later logins.
    pub fn set_policy(&self, policy: AuthPolicy) {
        self.policy.store(Arc::new(normalize(policy)));
    }

    /// Returns the mechanisms to offer to a client, in the order of [`Mechanism::ALL`]. EXTERNAL is
    /// offered only to clients that presented a certificate.
    // rabbitmq: auth_mechanism_ssl, should_offer
    pub fn mechanism_names(&self, has_certificate: bool) -> Vec<&'static str> {
        let policy = self.policy.load();
        let offered = policy.mechanisms.iter();
        offered
            .filter(|mechanism| has_certificate || **mechanism != Mechanism::External)
            .map(|mechanism| mechanism.name())
            .collect()
    }

    /// Returns the offered mechanisms separated by spaces, as `connection.start` carries them.
    pub fn offered_mechanisms(&self, has_certificate: bool) -> String {
        self.mechanism_names(has_certificate).join(" ")
    }

    /// Authenticates a SASL response against the stored users alone.
    /// [`Authenticator::log_in_with_sasl`] asks the whole chain.
    pub async fn authenticate(
        &self,
        mechanism: &str,
        response: &[u8],
        client: impl Into<LoginClient>,
    ) -> AuthOutcome {
        let client = client.into();
        let claim = match self.parse_sasl(mechanism, response, &client) {
            Ok(claim) => claim,
            Err(refusal) => return AuthOutcome::Refused(refusal),
        };
        let password = claim.password.as_deref();
        outcome(
            self.log_in_internally(&claim.user, password, client.address)
                .await,
        )
    }

    /// Authenticates a user name and password against the stored users alone.
    /// [`Authenticator::log_in`] asks the whole chain.
    pub async fn check_password(&self, user: &str, password: &[u8], peer: IpAddr) -> AuthOutcome {
        outcome(
            self.log_in_internally(user.as_bytes(), Some(password), peer)
                .await,
        )
    }

    fn parse_sasl(
        &self,
        name: &str,
        response: &[u8],
        client: &LoginClient,
    ) -> Result<Claim, AuthRefusal> {
        let policy = self.policy.load();
        let not_offered = || AuthRefusal::MechanismNotOffered {
            mechanism: name.to_owned(),
        };
        let mechanism = Mechanism::by_name(name)
            .filter(|mechanism| policy.mechanisms.contains(mechanism))
            .ok_or_else(not_offered)?;
        let (user, password) = match mechanism.parse_response(response)? {
            Credentials::Password { user, password } => (user, Some(password)),
            Credentials::Anonymous => {
                let (user, password) = policy.anonymous.clone().ok_or_else(not_offered)?;
                (user.into_bytes(), Some(password.into_bytes()))
            }
            Credentials::Certificate => {
                let name = client.certificate_name.as_deref();
                let name = name.ok_or(AuthRefusal::NoCertificateName)?;
                (name.as_bytes().to_vec(), None)
            }
        };
        Ok(Claim { user, password })
    }

    /// Checks that a user whose credentials were accepted may connect from `peer`. A login by
    /// certificate has no password, and is judged by that of the stored user.
    async fn check_address(
        &self,
        user: &str,
        password: Option<&[u8]>,
        peer: IpAddr,
    ) -> Result<(), AuthRefusal> {
        let policy = self.policy.load_full();
        if policy.loopback_users.iter().any(|local| local == user) && !is_loopback(peer) {
            let user = user.to_owned();
            return Err(AuthRefusal::LoopbackOnly { user, peer });
        }
        if policy.guest_password_from.admits(peer) {
            return Ok(());
        }
        let guest = GUEST.as_bytes();
        let has_guest_password = match password {
            Some(password) => password == guest,
            None => self
                .internal
                .verify(user.as_bytes(), Some(guest), peer)
                .await
                .is_ok(),
        };
        if has_guest_password {
            let user = user.to_owned();
            return Err(AuthRefusal::GuestPassword { user, peer });
        }
        Ok(())
    }

    /// Returns the name and the tags of a stored user.
    async fn log_in_internally(
        &self,
        user: &[u8],
        password: Option<&[u8]>,
        peer: IpAddr,
    ) -> Result<(String, Tags), AuthRefusal> {
        let tags = self.internal.verify(user, password, peer).await?;
        let user = String::from_utf8_lossy(user).into_owned();
        // Checked after the password, so the log reveals the loopback restriction only for attempts
        // with the correct password.
        self.check_address(&user, password, peer).await?;
        Ok((user, tags))
    }
}

type Tags = Vec<Box<str>>;

fn outcome(result: Result<(String, Tags), AuthRefusal>) -> AuthOutcome {
    match result {
        Ok((user, tags)) => AuthOutcome::Authenticated { user, tags },
        Err(refusal) => AuthOutcome::Refused(refusal),
    }
}

/// Sorts and deduplicates the mechanisms, and removes ANONYMOUS if it has no credentials.
fn normalize(mut policy: AuthPolicy) -> AuthPolicy {
    if policy.anonymous.is_none() {
        policy
            .mechanisms
            .retain(|mechanism| *mechanism != Mechanism::Anonymous);
    }
    policy.mechanisms.sort_unstable();
    policy.mechanisms.dedup();
    policy
}

/// Also recognizes IPv4-mapped IPv6 addresses, which IPv4 clients have on a dual-stack socket.
fn is_loopback(peer: IpAddr) -> bool {
    peer.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests;
