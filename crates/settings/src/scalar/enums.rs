//! Settings whose value is one of a fixed set of words.

use std::fmt;
use std::str::FromStr;

use broker_core::password_format::HashingAlgorithm;

use super::{ScalarError, is_off, serde_as_text};

macro_rules! word {
    (
        $(#[$about:meta])* $type:ident, $expected:literal,
        $($(#[$word_about:meta])* $word:ident = $text:literal),+ $(,)?
    ) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $type {
            $($(#[$word_about])* $word),+
        }

        impl $type {
            pub(crate) const EXPECTED: &'static str = $expected;

            /// Returns the value as it is written in configuration files.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$word => $text),+ }
            }
        }

        impl FromStr for $type {
            type Err = ScalarError;

            fn from_str(text: &str) -> Result<Self, ScalarError> {
                match if is_off(text) { "off" } else { text } {
                    $($text => Ok(Self::$word),)+
                    _ => Err(ScalarError::new(text, Self::EXPECTED)),
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        serde_as_text!($type);
    };
}

word! {
    /// How the HTTP back end sends its parameters.
    HttpMethod, "one of post, get",
    /// As a form in the body.
    Post = "post",
    /// In the URL's query.
    Get = "get",
}

word! {
    /// The algorithm with which new passwords are stored.
    PasswordHashing, "one of sha256, sha512, pbkdf2_sha256",
    /// Salted SHA-256.
    Sha256 = "sha256",
    /// Salted SHA-512.
    Sha512 = "sha512",
    /// PBKDF2 with HMAC-SHA-256, which is slow on purpose.
    Pbkdf2Sha256 = "pbkdf2_sha256",
}

impl From<PasswordHashing> for HashingAlgorithm {
    fn from(setting: PasswordHashing) -> Self {
        match setting {
            PasswordHashing::Sha256 => Self::Sha256,
            PasswordHashing::Sha512 => Self::Sha512,
            PasswordHashing::Pbkdf2Sha256 => Self::Pbkdf2Sha256,
        }
    }
}

word! {
    /// A key of the section `listeners` that serves clients.
    ListenerName,
    "one of amqp, amqps, additional_amqp, additional_amqps, management, management_tls, metrics",
    /// `listeners.amqp`.
    Amqp = "amqp",
    /// `listeners.amqps`.
    Amqps = "amqps",
    /// `listeners.additional_amqp`.
    AdditionalAmqp = "additional_amqp",
    /// `listeners.additional_amqps`.
    AdditionalAmqps = "additional_amqps",
    /// `listeners.management`.
    Management = "management",
    /// `listeners.management_tls`.
    ManagementTls = "management_tls",
    /// `listeners.metrics`.
    Metrics = "metrics",
}

word! {
    /// What happens when a consumer keeps a delivery longer than its ack timeout.
    TimeoutAction, "one of close, cancel, return",
    /// The channel is closed with 406 PRECONDITION_FAILED.
    Close = "close",
    /// The consumer is cancelled if its client supports that. Otherwise the channel is closed.
    Cancel = "cancel",
    /// Only the late delivery is requeued.
    Return = "return",
}

word! {
    /// A type of queue.
    QueueType, "one of classic, quorum, stream",
    /// A classic queue, which is not replicated.
    Classic = "classic",
    /// A quorum queue, which is stored in a replicated log.
    Quorum = "quorum",
    /// A stream, from which consuming removes nothing.
    Stream = "stream",
}

word! {
    /// What counts towards a quorum queue's delivery limit.
    DeliveryLimitCounts, "one of returns, failures",
    /// Every requeue: nack, reject, recover, lost connection, timeout.
    Returns = "returns",
    /// Only failures: reject and lost connection.
    Failures = "failures",
}

word! {
    /// What happens to a dead letter that returns to a queue after exceeding its delivery limit.
    DeliveryLimitCycles, "one of keep, drop",
    /// It is enqueued.
    Keep = "keep",
    /// It is dropped as a dead-letter cycle.
    Drop = "drop",
}

word! {
    /// Which clients receive a flow control signal (`channel.flow` or `connection.blocked`).
    FlowSignalMode, "one of auto, always, never",
    /// Clients that are known to handle the signal.
    Auto = "auto",
    /// All clients.
    Always = "always",
    /// No clients.
    Never = "never",
}

word! {
    /// The delivery guarantee for dead letters.
    DeadLetterStrategy, "one of at-most-once, at-least-once",
    /// Not published again if no target takes it.
    AtMostOnce = "at-most-once",
    /// Kept until the targets have confirmed.
    AtLeastOnce = "at-least-once",
}

word! {
    /// Which requeued messages are delayed before they are delivered again.
    DelayedRetry, "one of disabled, all, failed, returned",
    /// No messages.
    Disabled = "disabled",
    /// All requeued messages.
    All = "all",
    /// Messages requeued by a reject or a lost connection.
    Failed = "failed",
    /// Messages requeued for any other reason.
    Returned = "returned",
}

word! {
    /// The format of log lines.
    LogFormat, "one of auto, text, json",
    /// Text; with colours if standard error is a terminal.
    Auto = "auto",
    /// Text without colours.
    Text = "text",
    /// One JSON object per line.
    Json = "json",
}

word! {
    /// Whether clients present a TLS certificate.
    ClientCertificates, "one of off, optional, required",
    /// No certificate is requested.
    Off = "off",
    /// A client may present one.
    Optional = "optional",
    /// A client must present one.
    Required = "required",
}

word! {
    /// A version of TLS.
    TlsVersion, "one of 1.2, 1.3",
    /// TLS 1.2.
    Tls12 = "1.2",
    /// TLS 1.3.
    Tls13 = "1.3",
}

word! {
    /// The part of a client certificate that is used as the user name.
    LoginFrom, "one of distinguished_name, common_name, subject_alternative_name",
    /// The whole subject.
    DistinguishedName = "distinguished_name",
    /// The common name.
    CommonName = "common_name",
    /// A subject alternative name.
    SubjectAlternativeName = "subject_alternative_name",
}

word! {
    /// A type of subject alternative name (SAN).
    SanType, "one of dns, ip, email, uri, other_name",
    /// A DNS name.
    Dns = "dns",
    /// An IP address.
    Ip = "ip",
    /// An email address.
    Email = "email",
    /// A URI.
    Uri = "uri",
    /// An X.509 `otherName`.
    OtherName = "other_name",
}
