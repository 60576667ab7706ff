//! `eval`: recognizes the few Erlang expressions that runbooks and test suites are known to use.
//! There is no Erlang runtime to evaluate others.

use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::commands::list::node_name;
use crate::failure::Result;
use crate::terminal::print;

use super::alarm_limits::set_alarm_limits;
use super::command_line::CommandLine;
use super::node::unsupported;
use super::users::is_password_valid;

/// A recognized expression.
#[derive(Debug, PartialEq)]
enum Expression {
    /// Sets or clears an alarm. Holds the body of the HTTP request.
    Alarm(Value),
    /// Returns the node's name.
    Node,
    /// Checks a user's password, which tools do before they set one.
    Password { user: String, password: String },
}

pub(super) fn eval(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    match parse_expression(&command_line.argument_strs().join(" ")) {
        Some(Expression::Alarm(limits)) => {
            set_alarm_limits(context, &limits)?;
            print("ok\n");
            Ok(())
        }
        Some(Expression::Node) => {
            print(&format!("'{}'\n", node_name(context)?));
            Ok(())
        }
        Some(Expression::Password { user, password }) => {
            print(&match is_password_valid(context, &user, &password)? {
                true => format!("{{ok,{{user,<<\"{user}\">>,[],[]}}}}\n"),
                false => format!(
                    "{{refused,<<\"{user}\">>,\"user '~ts' - invalid credentials\",[<<\"{user}\">>]}}\n"
                ),
            });
            Ok(())
        }
        None => Err(
            unsupported(command_line, "SluiceMQ cannot evaluate Erlang expressions")
                .next_step("use sluicectl status, sluicectl show or the HTTP API instead"),
        ),
    }
}

fn parse_expression(expression: &str) -> Option<Expression> {
    if let Some(command_line) = parse_password_check(expression) {
        return Some(command_line);
    }
    let mut compact = expression.replace(char::is_whitespace, "");
    if compact.ends_with('.') {
        compact.pop();
    }
    if compact == "node()" {
        return Some(Expression::Node);
    }
    let (call, raised) = match compact.strip_prefix("rabbit_alarm:set_alarm({") {
        Some(call) => (call.strip_suffix(",[]})")?, true),
        None => {
            let call = compact.strip_prefix("rabbit_alarm:clear_alarm(")?;
            (call.strip_suffix(")")?, false)
        }
    };
    let resource = call.strip_prefix("{resource_limit,")?;
    let (resource, _node) = resource.strip_suffix('}')?.split_once(',')?;
    match resource {
        "memory" => Some(Expression::Alarm(json!({"memory_alarm": raised}))),
        "disk" => Some(Expression::Alarm(json!({"disk_alarm": raised}))),
        _ => None,
    }
}

/// Parses a `check_user_pass_login` call. The user and password may contain anything but double
/// quotes.
fn parse_password_check(expression: &str) -> Option<Expression> {
    let call = expression.trim().trim_end_matches('.').trim_end();
    let call = call.strip_prefix("rabbit_access_control:check_user_pass_login(")?;
    let mut quoted = call.strip_suffix(')')?.split('"');
    let (_, user, _, password) = (
        quoted.next()?,
        quoted.next()?,
        quoted.next()?,
        quoted.next()?,
    );
    // Exactly one piece must follow the last quote: the syntax that closes the argument.
    let is_whole = quoted.next().is_some() && quoted.next().is_none();
    is_whole.then(|| Expression::Password {
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_raised_and_ended_in_erlangs_words() {
        let raise = "rabbit_alarm:set_alarm({{resource_limit, disk, node()}, []}).";
        let alarm = |limits| Some(Expression::Alarm(limits));
        assert_eq!(parse_expression(raise), alarm(json!({"disk_alarm": true})));
        let end = "rabbit_alarm:clear_alarm({resource_limit, memory, 'rabbit@host'}).";
        assert_eq!(parse_expression(end), alarm(json!({"memory_alarm": false})));
        assert_eq!(parse_expression("node()."), Some(Expression::Node));
        for text in ["list_to_binary(\"NAME\")", "<<\"NAME\">>"] {
            let [user, password] = ["bob", "a b.)"].map(|name| text.replace("NAME", name));
            let ask = format!("rabbit_access_control:check_user_pass_login({user}, {password}).");
            let (user, password) = ("bob".to_owned(), "a b.)".to_owned());
            assert_eq!(
                parse_expression(&ask),
                Some(Expression::Password { user, password })
            );
        }
        for other in [
            "",
            "ok.",
            "rabbit_alarm:set_alarm({{resource_limit, cpu, node()}, []}).",
        ] {
            assert_eq!(parse_expression(other), None, "{other}");
        }
    }
}
