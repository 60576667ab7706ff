//! `eval`: recognizes the few Erlang expressions that runbooks and test suites are known to use.
//! There is no Erlang runtime to evaluate others.

use serde_json::{Value, json};

use crate::command_context::Shell;
use crate::commands::list::node;
use crate::failure::Result;
use crate::terminal::print;

use super::alarm_limits::set_alarm_limits;
use super::command_line::Asked;
use super::node::not_here;
use super::users::knows_password;

/// A recognized expression.
#[derive(Debug, PartialEq)]
enum Meant {
    /// Sets or clears an alarm. Holds the body of the HTTP request.
    Alarm(Value),
    /// Returns the node's name.
    Node,
    /// Checks a user's password, which tools do before they set one.
    Password { user: String, password: String },
}

pub(super) fn eval(shell: &Shell, asked: &Asked) -> Result<()> {
    match meant(&asked.words().join(" ")) {
        Some(Meant::Alarm(limits)) => {
            set_alarm_limits(shell, &limits)?;
            print("ok\n");
            Ok(())
        }
        Some(Meant::Node) => {
            print(&format!("'{}'\n", node(shell)?));
            Ok(())
        }
        Some(Meant::Password { user, password }) => {
            print(&match knows_password(shell, &user, &password)? {
                true => format!("{{ok,{{user,<<\"{user}\">>,[],[]}}}}\n"),
                false => format!(
                    "{{refused,<<\"{user}\">>,\"user '~ts' - invalid credentials\",[<<\"{user}\">>]}}\n"
                ),
            });
            Ok(())
        }
        None => Err(
            not_here(asked, "SluiceMQ cannot evaluate Erlang expressions")
                .next("use sluicectl status, sluicectl show or the HTTP API instead"),
        ),
    }
}

fn meant(expression: &str) -> Option<Meant> {
    if let Some(asked) = password(expression) {
        return Some(asked);
    }
    let mut compact = expression.replace(char::is_whitespace, "");
    if compact.ends_with('.') {
        compact.pop();
    }
    if compact == "node()" {
        return Some(Meant::Node);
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
        "memory" => Some(Meant::Alarm(json!({"memory_alarm": raised}))),
        "disk" => Some(Meant::Alarm(json!({"disk_alarm": raised}))),
        _ => None,
    }
}

/// Parses a `check_user_pass_login` call. The user and password may contain anything but double
/// quotes.
fn password(expression: &str) -> Option<Meant> {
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
    is_whole.then(|| Meant::Password {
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
        let alarm = |limits| Some(Meant::Alarm(limits));
        assert_eq!(meant(raise), alarm(json!({"disk_alarm": true})));
        let end = "rabbit_alarm:clear_alarm({resource_limit, memory, 'rabbit@host'}).";
        assert_eq!(meant(end), alarm(json!({"memory_alarm": false})));
        assert_eq!(meant("node()."), Some(Meant::Node));
        for text in ["list_to_binary(\"NAME\")", "<<\"NAME\">>"] {
            let [user, password] = ["bob", "a b.)"].map(|name| text.replace("NAME", name));
            let ask = format!("rabbit_access_control:check_user_pass_login({user}, {password}).");
            let (user, password) = ("bob".to_owned(), "a b.)".to_owned());
            assert_eq!(meant(&ask), Some(Meant::Password { user, password }));
        }
        for other in [
            "",
            "ok.",
            "rabbit_alarm:set_alarm({{resource_limit, cpu, node()}, []}).",
        ] {
            assert_eq!(meant(other), None, "{other}");
        }
    }
}
