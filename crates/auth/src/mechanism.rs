//! The SASL mechanisms, as pure functions that parse a client's response into [`Credentials`].
//!
//! Each supported mechanism needs one response and no challenge.

use amqp::{Table, Value};

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// `ANONYMOUS`: no user name or password.
    Anonymous,
    /// `AMQPLAIN`: user name and password in a field table. It predates SASL PLAIN.
    AmqPlain,
    /// `PLAIN`: user name and password, each preceded by a zero byte.
    // rfc 4616
    Plain,
    /// `EXTERNAL`: the name in the client's TLS certificate, which the TLS handshake has verified.
    // rfc 4422, appendix A
    External,
}

/// The identity that a client claims, not yet verified.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A user name and password. Either may be empty or invalid UTF-8.
    Password {
        /// The user name.
        user: Vec<u8>,
        /// The password.
        password: Vec<u8>,
    },
    /// No identity.
    Anonymous,
    /// The user named by the client's certificate.
    Certificate,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        match self {
            Self::Password { user, .. } => {
                let user = String::from_utf8_lossy(user);
                f.debug_struct("Password")
                    .field("user", &user)
                    .finish_non_exhaustive()
            }
            Self::Anonymous => f.write_str("Nobody"),
            Self::Certificate => f.write_str("Certificate"),
        }
    }
}

/// A SASL response that is not in the mechanism's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedResponse {
    /// A PLAIN response is not a zero byte, a user name, a zero byte and a password.
    #[error(
        "malformed PLAIN response: expected a zero byte, the user name, a zero byte and the password"
    )]
    Plain,
    /// An AMQPLAIN response is not the entries of a field table.
    #[error("malformed AMQPLAIN response: expected a field table without its length prefix")]
    InvalidTable,
    /// An AMQPLAIN response lacks `LOGIN` or `PASSWORD`, or one of them is not a string.
    #[error("malformed AMQPLAIN response: expected the string fields LOGIN and PASSWORD")]
    MissingField,
}

impl Mechanism {
    /// Every mechanism, in the order in which they are offered.
    pub const ALL: [Self; 4] = [Self::Anonymous, Self::AmqPlain, Self::Plain, Self::External];

    /// Returns the name on the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "ANONYMOUS",
            Self::AmqPlain => "AMQPLAIN",
            Self::Plain => "PLAIN",
            Self::External => "EXTERNAL",
        }
    }

    /// Returns the mechanism with exactly this name. The comparison is case-sensitive.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }

    /// Parses a client's response.
    ///
    /// # Errors
    /// [`MalformedResponse`] if the response is not in the mechanism's format.
    pub fn parse_response(self, response: &[u8]) -> Result<Credentials, MalformedResponse> {
        match self {
            // rabbitmq: ignores the response of ANONYMOUS
            Self::Anonymous => Ok(Credentials::Anonymous),
            // rabbitmq: ignores the response of EXTERNAL
            Self::External => Ok(Credentials::Certificate),
            Self::AmqPlain => read_amqplain(response),
            Self::Plain => read_plain(response),
        }
    }
}

/// rabbitmq: an authorization identity before the first zero byte is an error, although the RFC
/// allows one. A third zero byte is also an error.
fn read_plain(response: &[u8]) -> Result<Credentials, MalformedResponse> {
    let mut parts = response.split(|byte| *byte == 0);
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some([]), Some(user), Some(password), None) => Ok(Credentials::Password {
            user: user.to_vec(),
            password: password.to_vec(),
        }),
        _ => Err(MalformedResponse::Plain),
    }
}

fn read_amqplain(response: &[u8]) -> Result<Credentials, MalformedResponse> {
    let table = Table::decode(response).map_err(|_| MalformedResponse::InvalidTable)?;
    let field = |name: &str| match table.get(name) {
        Some(Value::LongString(bytes) | Value::ByteArray(bytes)) => Ok(bytes.as_bytes().to_vec()),
        _ => Err(MalformedResponse::MissingField),
    };
    Ok(Credentials::Password {
        user: field("LOGIN")?,
        password: field("PASSWORD")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(user: &[u8], password: &[u8]) -> Result<Credentials, MalformedResponse> {
        Ok(Credentials::Password {
            user: user.to_vec(),
            password: password.to_vec(),
        })
    }

    #[test]
    fn plain_has_user_and_password_after_nul_bytes() {
        let read = |response: &[u8]| Mechanism::Plain.parse_response(response);
        assert_eq!(read(b"\0guest\0secret"), claim(b"guest", b"secret"));
        assert_eq!(read(b"\0guest\0"), claim(b"guest", b""));
        assert_eq!(read(b"\0\0secret"), claim(b"", b"secret"));
        assert_eq!(read(b"\0\0"), claim(b"", b""));
        assert_eq!(read(b"\0\xff\0\xfe"), claim(b"\xff", b"\xfe"));
    }

    #[test]
    fn plain_in_any_other_form_is_malformed() {
        let responses: [&[u8]; 7] = [
            b"",
            b"\0",
            b"guest",
            b"\0guest",
            b"guest\0secret",
            b"other\0guest\0secret",
            b"\0guest\0secret\0",
        ];
        for response in responses {
            assert_eq!(
                Mechanism::Plain.parse_response(response),
                Err(MalformedResponse::Plain),
                "{response:?}"
            );
        }
    }

    /// Encodes one table entry by hand: name, type letter, length and value.
    fn entry(name: &str, letter: u8, bytes: &[u8]) -> Vec<u8> {
        let length = u32::try_from(bytes.len()).expect("short").to_be_bytes();
        let name_length = u8::try_from(name.len()).expect("short");
        [&[name_length], name.as_bytes(), &[letter], &length, bytes].concat()
    }

    #[test]
    fn amqplain_is_a_table_without_its_length() {
        for letter in *b"Sx" {
            let response = [
                entry("LOGIN", letter, b"guest"),
                entry("PASSWORD", letter, b"s\0t"),
            ]
            .concat();
            assert_eq!(
                Mechanism::AmqPlain.parse_response(&response),
                claim(b"guest", b"s\0t")
            );
        }
    }

    #[test]
    fn amqplain_takes_fields_in_any_order_and_ignores_others() {
        let response = [
            entry("PASSWORD", b'S', b""),
            entry("X", b'S', b"y"),
            entry("LOGIN", b'S', b"u"),
        ];
        assert_eq!(
            Mechanism::AmqPlain.parse_response(&response.concat()),
            claim(b"u", b"")
        );
    }

    #[test]
    fn amqplain_without_a_field_or_with_another_type_is_malformed() {
        let login = entry("LOGIN", b'S', b"guest");
        let lower = [login.clone(), entry("password", b'S', b"x")].concat();
        let number = [login.clone(), b"\x08PASSWORDI\0\0\0\x07".to_vec()].concat();
        for response in [Vec::new(), login, lower, number] {
            assert_eq!(
                Mechanism::AmqPlain.parse_response(&response),
                Err(MalformedResponse::MissingField)
            );
        }
    }

    #[test]
    fn amqplain_that_is_not_a_table_is_malformed() {
        let good = [
            entry("LOGIN", b'S', b"guest"),
            entry("PASSWORD", b'S', b"x"),
        ]
        .concat();
        let with_length = [&29u32.to_be_bytes(), good.as_slice()].concat();
        let cut = good[..good.len() - 1].to_vec();
        let huge = b"\x05LOGINS\xff\xff\xff\xffguest".to_vec();
        for response in [with_length, cut, huge, b"\0guest\0guest".to_vec()] {
            assert_eq!(
                Mechanism::AmqPlain.parse_response(&response),
                Err(MalformedResponse::InvalidTable)
            );
        }
    }

    #[test]
    fn anonymous_does_not_look_at_the_response() {
        for response in [&b""[..], b"\0guest\0guest", b"\xff"] {
            assert_eq!(
                Mechanism::Anonymous.parse_response(response),
                Ok(Credentials::Anonymous)
            );
        }
    }

    #[test]
    fn names_are_written_exactly() {
        for mechanism in Mechanism::ALL {
            assert_eq!(Mechanism::by_name(mechanism.name()), Some(mechanism));
        }
        for name in ["", "plain", "PLAIN ", "RABBIT-CR-DEMO"] {
            assert_eq!(Mechanism::by_name(name), None, "{name:?}");
        }
    }

    #[test]
    fn a_password_does_not_print_in_a_dump() {
        let claim = Mechanism::Plain
            .parse_response(b"\0guest\0hunter2")
            .expect("well formed");
        assert_eq!(format!("{claim:?}"), "Password { user: \"guest\", .. }");
    }
}
