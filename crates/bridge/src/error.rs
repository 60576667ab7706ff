//! Why a link has failed.

use amqp::ReplyCode;
use amqp_client::ClientError;
use broker_core::Refusal;

/// The longest text of an error. Parts of it come from the other broker.
const TEXT_BYTES_MAX: usize = 1_024;

pub(crate) const NEAR_DELIVERY_LIMIT: &str = "its destination accepts nothing, and a message has been delivered so often that further \
     attempts could use up the delivery limit of the source; correct the destination first";

/// A failure of a link. Its text is logged and shown as the status, so it never has a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct LinkError {
    text: String,
    code: Option<u16>,
    kind: Kind,
    detail: Option<RefusalDetail>,
}

/// What is known about a refusal besides its code.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RefusalDetail {
    /// This broker has refused the argument with this key.
    Argument(Box<str>),
    /// The reply text of another broker. AMQP has no field for a refused argument.
    ReplyText(Box<str>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The link tries again.
    Temporary,
    /// The link stays down until it is restarted.
    Final,
    /// The same, and a restart of its node must not start it either.
    NearDeliveryLimit,
}

impl LinkError {
    /// Creates an error. A long text is cut, and control characters become spaces.
    pub fn new(text: impl AsRef<str>) -> Self {
        let text = text.as_ref();
        let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
        Self {
            text: text.replace(char::is_control, " "),
            code: None,
            kind: Kind::Temporary,
            detail: None,
        }
    }

    /// Puts the step that failed in front of the text.
    #[must_use]
    pub fn context(self, step: &str) -> Self {
        Self {
            code: self.code,
            kind: self.kind,
            detail: self.detail,
            ..Self::new(format!("{step}: {}", self.text))
        }
    }

    /// Returns the AMQP reply code, if a broker has refused an operation.
    pub fn code(&self) -> Option<u16> {
        self.code
    }

    /// Returns whether a queue or an exchange does not exist.
    pub fn is_not_found(&self) -> bool {
        self.code == Some(ReplyCode::NotFound.number())
    }

    /// Returns whether a broker has refused the argument `key`.
    pub(crate) fn is_refused_argument(&self, key: &str) -> bool {
        match &self.detail {
            Some(RefusalDetail::Argument(refused)) => &**refused == key,
            Some(RefusalDetail::ReplyText(text)) => text.contains(&format!("'{key}'")),
            None => false,
        }
    }

    /// Makes the link stay down until it is restarted.
    pub(crate) fn into_final(mut self) -> Self {
        if self.kind == Kind::Temporary {
            self.kind = Kind::Final;
        }
        self
    }

    pub(crate) fn is_final(&self) -> bool {
        self.kind != Kind::Temporary
    }

    /// Ends a link before it uses up the delivery limit of its source.
    pub(crate) fn near_delivery_limit() -> Self {
        Self {
            kind: Kind::NearDeliveryLimit,
            ..Self::new(NEAR_DELIVERY_LIMIT)
        }
    }

    /// Returns whether the link has stopped before it used up the delivery limit of its source.
    pub fn is_near_delivery_limit(&self) -> bool {
        self.kind == Kind::NearDeliveryLimit
    }

    pub(crate) fn consumer_cancelled() -> Self {
        Self::new("the broker cancelled the consumer; the queue was deleted or is unavailable")
    }
}

impl From<Refusal> for LinkError {
    fn from(refusal: Refusal) -> Self {
        let code = refusal.code().number();
        let name = ReplyCode::from_number(code).map_or("", ReplyCode::name);
        let detail = match &refusal {
            Refusal::InvalidArgument { key, .. } | Refusal::UnsupportedArgument { key, .. } => {
                Some(RefusalDetail::Argument(key.clone()))
            }
            _ => None,
        };
        Self {
            code: Some(code),
            detail,
            ..Self::new(format!("{code} {name} - {refusal}"))
        }
    }
}

impl From<ClientError> for LinkError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::ConnectionClosed { code, text }
            | ClientError::ChannelClosed { code, text, .. } => Self {
                code: Some(code),
                detail: Some(RefusalDetail::ReplyText(text.as_str().into())),
                ..Self::new(format!("{code} {text}"))
            },
            ClientError::AddressNotAllowed { endpoint } => Self::new(format!(
                "{endpoint} is outside `policymaker_links.allowed_addresses`; have an administrator \
                 allow the address or define the link"
            )),
            other => Self::new(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_argument_is_searched_only_in_the_reply_text() {
        let text = "PRECONDITION_FAILED - invalid arg 'x-a' for queue 'q'";
        let closed = ClientError::ChannelClosed {
            channel: 1,
            code: 406,
            text: text.to_owned(),
        };
        let error = LinkError::from(closed).context("failed to use 'x-b'");
        assert!(error.is_refused_argument("x-a"));
        assert!(!error.is_refused_argument("x-b"));
        assert!(!LinkError::new(text).is_refused_argument("x-a"));
    }
}
