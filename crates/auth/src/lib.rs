//! Authentication: turns a SASL response or a password into an authenticated user or a refusal.
//!
//! The entry point is [`Authenticator`]. It implements the SASL mechanisms, RabbitMQ's password
//! hashes and the restriction of loopback users, and looks users up through a [`UserDirectory`].
//! [`LoginThrottle`] slows down password guessing, and [`FirstUser`] describes the initial
//! administrator.
//!
//! Authorization, which decides what an authenticated user may do, is not part of this crate.

mod authenticator;
pub mod backend;
mod first_user;
mod login_throttle;
mod mechanism;
mod password;

pub use authenticator::{
    AuthOutcome, AuthPolicy, AuthRefusal, Authenticator, DamagedHash, LoginClient, UserDirectory,
    UserRecord,
};
pub use first_user::{FIRST_USER_FILE_BYTES_MAX, FirstUser, FirstUserError};
pub use login_throttle::LoginThrottle;
pub use mechanism::{Credentials, MalformedResponse, Mechanism};
pub use password::{HashedPassword, HashingAlgorithm, InvalidHash, UnknownAlgorithm};
