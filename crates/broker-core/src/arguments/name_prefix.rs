//! The argument `x-name-prefix`, with which a client chooses how a server-named queue's name begins.

use amqp::{Table, Value};

use super::invalid_argument;
use crate::names::{QueueName, VhostName};
use crate::refusal::{ArgumentError, Result};

const NAME_PREFIX: &str = "x-name-prefix";
const PREFIX_DEFAULT: &str = "amq.gen";
const PREFIX_BYTES_MAX: usize = 64;

/// Removes `x-name-prefix` from the arguments of a declaration, and returns the prefix for a generated
/// name, without line breaks like every name. A value that is empty or no string gives the default.
///
/// # Errors
/// `InvalidArgument` for a prefix that is too long.
// rabbitmq 4.4: server_named_queue_prefix
pub fn take_name_prefix(arguments: &mut Table, vhost: &VhostName) -> Result<String> {
    let value = arguments.remove(NAME_PREFIX);
    let given = value.as_ref().and_then(Value::as_str);
    let prefix = given
        .filter(|prefix| !prefix.is_empty())
        .unwrap_or(PREFIX_DEFAULT);
    if prefix.len() > PREFIX_BYTES_MAX {
        let why = format!("use at most {PREFIX_BYTES_MAX} bytes");
        let why = ArgumentError::Explained(why.into());
        return Err(invalid_argument(
            NAME_PREFIX,
            why,
            &QueueName::new(""),
            vhost,
        ));
    }
    Ok(prefix.replace(['\r', '\n'], ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix_of(value: impl Into<Value>) -> Option<String> {
        let mut arguments = Table::new();
        arguments.insert(NAME_PREFIX, value.into());
        let prefix = take_name_prefix(&mut arguments, &VhostName::new("/")).ok();
        assert!(arguments.is_empty(), "the argument is not stored");
        prefix
    }

    #[test]
    fn a_prefix_is_a_string_of_up_to_64_bytes() {
        let longest = "é".repeat(32);
        assert_eq!(prefix_of(longest.clone()), Some(longest.clone()));
        assert_eq!(prefix_of(longest + "x"), None);
        assert_eq!(prefix_of("a\r\nb").as_deref(), Some("ab"));
        assert_eq!(prefix_of("").as_deref(), Some("amq.gen"));
        assert_eq!(prefix_of(Value::I64(42)).as_deref(), Some("amq.gen"));
    }
}
