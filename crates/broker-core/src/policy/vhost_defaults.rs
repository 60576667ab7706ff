//! Selects the vhost defaults that apply to a queue.

use amqp::Table;

use super::Definition;
use crate::policy_value::PolicyValue;

/// How a vhost default ranks against the queue's own argument for the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefaultsPrecedence {
    /// The argument wins.
    BelowArguments,
    /// The argument wins, except for `overflow`.
    BelowArgumentsExceptOverflow,
    /// The default is compared with the argument like a policy's value, as in release 0.1.0.
    LikePolicy,
}

/// Pairs of a policy key and a second name of its argument.
const ARGUMENT_ALIASES: [(&str, &str); 3] = [
    ("capacity", "x-qpid-capacity"),
    ("flow-resume-capacity", "x-qpid-flow-resume-capacity"),
    ("queue-leader-locator", "x-queue-master-locator"),
];

/// Returns the defaults that the queue's arguments do not override.
pub(super) fn applicable_defaults(
    defaults: &Definition,
    arguments: &Table,
    precedence: DefaultsPrecedence,
) -> Definition {
    let argument_wins = |key: &str| match precedence {
        DefaultsPrecedence::BelowArguments => true,
        DefaultsPrecedence::BelowArgumentsExceptOverflow => key != "overflow",
        DefaultsPrecedence::LikePolicy => false,
    };
    let mut applicable = defaults.clone();
    applicable
        .retain(|key, default| !(argument_wins(key) && has_argument(arguments, key, default)));
    applicable
}

/// Returns whether the queue has an argument for the key, of the same type as `default`. Some
/// arguments are accepted with any type and then ignored, and those must leave the default in force.
fn has_argument(arguments: &Table, key: &str, default: &PolicyValue) -> bool {
    let alias = ARGUMENT_ALIASES.iter().find(|(aliased, _)| *aliased == key);
    let argument = arguments
        .get(format!("x-{key}"))
        .or_else(|| arguments.get(alias?.1));
    argument.is_some_and(|argument| match default {
        PolicyValue::Integer(_) => argument.as_i64().is_some(),
        PolicyValue::Text(_) => argument.as_str().is_some(),
        _ => true,
    })
}
