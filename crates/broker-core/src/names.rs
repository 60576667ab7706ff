//! Typed names of vhosts, exchanges, queues, consumers and users. They are cheap to clone, and are
//! compared and hashed by their text.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Returns whether a name would act as a wildcard if it were put into a binding key.
pub fn has_wildcard_word(name: &str) -> bool {
    name.split('.').any(|word| matches!(word, "*" | "#"))
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Wraps the text without validating it. The wire format enforces the limit of 255
            /// bytes.
            pub fn new(text: impl AsRef<str>) -> Self {
                Self(Arc::from(text.as_ref()))
            }

            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self::new(text)
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}

/// The back end of the stored users. A user is identified by a back end and a [`UserName`].
pub const INTERNAL_BACKEND: &str = "internal";

/// The maximum length of a name or key, in bytes. This is the capacity of an AMQP short string.
// amqp 4.2.5.3
pub const NAME_BYTES_MAX: usize = 255;

impl ExchangeName {
    /// Creates a name from client input, removing CR and LF characters.
    // rabbitmq: CR and LF are removed from exchange and queue names
    pub fn sanitized(text: &str) -> Self {
        Self::new(without_line_ends(text))
    }
}

impl QueueName {
    /// Creates a name from client input, removing CR and LF characters.
    // rabbitmq: CR and LF are removed from exchange and queue names
    pub fn sanitized(text: &str) -> Self {
        Self::new(without_line_ends(text))
    }
}

fn without_line_ends(text: &str) -> Cow<'_, str> {
    if !text.contains(['\r', '\n']) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.replace(['\r', '\n'], ""))
}

name!(
    /// The name of a virtual host.
    VhostName
);
name!(
    /// The name of an exchange within its vhost. The default exchange has the empty name.
    ExchangeName
);
name!(
    /// The name of a queue within its vhost.
    QueueName
);
name!(
    /// The tag that identifies a consumer within its channel.
    ConsumerTag
);
name!(
    /// The name of a user.
    UserName
);

#[cfg(test)]
mod tests {
    use super::{ExchangeName, QueueName};

    #[test]
    fn line_ends_are_no_part_of_a_name() {
        assert_eq!(QueueName::sanitized("cr\r\nlf").as_str(), "crlf");
        assert_eq!(ExchangeName::sanitized("\n").as_str(), "");
        assert_eq!(ExchangeName::sanitized("plain").as_str(), "plain");
    }
}
