//! Authentication: turns a SASL response, a password or a token into a user or a refusal.
//!
//! The entry point is [`Authenticator`]. It implements the SASL mechanisms and the restriction of
//! loopback users, and passes each login along a chain of [`backend`]s. The internal back end looks
//! users up through a [`UserDirectory`] and implements RabbitMQ's password hashes.
//! [`LoginThrottle`] slows down password guessing, and [`FirstUser`] describes the initial
//! administrator.
//!
//! An [`AuthenticatedUser`] says where its permissions come from. Enforcing them is not part of
//! this crate.

mod authenticator;
pub mod backend;
mod chain;
mod first_user;
mod guest_password;
mod login_throttle;
mod mechanism;
mod password;
mod slow_hashes;

pub use authenticator::{
    AuthOutcome, AuthPolicy, AuthRefusal, Authenticator, DamagedHash, LoginClient,
    LoginExplanation, UserDirectory, UserRecord,
};
pub use chain::{
    Attempt, AuthenticatedUser, BackendFailure, ChainLink, Permissions, RemoteCheck, Role,
    SecretRefusal,
};
pub use first_user::{FIRST_USER_FILE_BYTES_MAX, FirstUser, FirstUserError};
pub use guest_password::GuestPasswordFrom;
pub use login_throttle::LoginThrottle;
pub use mechanism::{Credentials, MalformedResponse, Mechanism};
pub use password::{
    HashedPassword, HashingAlgorithm, InvalidHash, UnknownAlgorithm, hash_definitions,
};
