//! `eval`: recognizes the few Erlang expressions that probes, runbooks and test suites are known
//! to use. There is no Erlang runtime to evaluate others.

use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::commands::list::node_name;
use crate::failure::Result;
use crate::terminal::print;

use super::alarm_limits::set_alarm_limits;
use super::checks::{check, require};
use super::command_line::CommandLine;
use super::node::unsupported;
use super::users::is_password_valid;

/// The health check of the API that passes as soon as the node has started.
const STARTED: &str = "virtual-hosts";

/// Calls that return a boolean, with the health check that answers each.
const PREDICATES: [(&str, &str); 7] = [
    ("rabbit:is_running()", STARTED),
    ("rabbit:is_running(node())", STARTED),
    ("rabbit:is_booted()", STARTED),
    ("rabbit:is_booted(node())", STARTED),
    ("rabbit:is_serving()", "is-in-service"),
    ("rabbit:is_serving(node())", "is-in-service"),
    (
        "rabbit_nodes:reached_target_cluster_size()",
        "reached-target-cluster-size",
    ),
];

/// The script of docker-library/healthcheck, without white space. It discards the result of its
/// comparison of the listeners, so that cannot fail.
const DOCKER_HEALTH_CHECK: &str = "{true,rabbit_app_booted_and_running}=\
    {rabbit:is_booted(node()),rabbit_app_booted_and_running},\
    {[],no_alarms}={rabbit:alarms(),no_alarms},\
    []/=rabbit_networking:active_listeners(),\
    rabbitmq_node_is_healthy";

/// A recognized expression.
#[derive(Debug, PartialEq)]
enum Expression {
    /// Sets or clears an alarm. Holds the body of the HTTP request.
    Alarm(Value),
    /// Returns the node's name.
    Node,
    /// Returns whether the health check with this name passes.
    Predicate(&'static str),
    /// Fails unless the node has started and has no alarm.
    DockerHealthCheck,
    /// Checks a user's password, which tools do before they set one.
    Password { user: String, password: String },
}

pub(super) fn eval(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let Some(expression) = parse_expression(&command_line.argument_strs().join(" ")) else {
        return Err(
            unsupported(command_line, "SluiceMQ cannot evaluate Erlang expressions")
                .next_step("use sluicectl status, sluicectl show or the HTTP API instead"),
        );
    };
    let value = match expression {
        Expression::Alarm(limits) => {
            set_alarm_limits(context, &limits)?;
            "ok".to_owned()
        }
        Expression::Node => format!("'{}'", node_name(context)?),
        Expression::Predicate(name) => check(context, name)?.is_none().to_string(),
        Expression::DockerHealthCheck => {
            require(context, "local-alarms", "the node is not healthy")?;
            "rabbitmq_node_is_healthy".to_owned()
        }
        Expression::Password { user, password }
            if is_password_valid(context, &user, &password)? =>
        {
            format!("{{ok,{{user,<<\"{user}\">>,[],[]}}}}")
        }
        Expression::Password { user, .. } => format!(
            "{{refused,<<\"{user}\">>,\"user '~ts' - invalid credentials\",[<<\"{user}\">>]}}"
        ),
    };
    print(&(value + "\n"));
    Ok(())
}

fn parse_expression(expression: &str) -> Option<Expression> {
    if let Some(call) = parse_password_check(expression) {
        return Some(call);
    }
    let mut compact = expression.replace(char::is_whitespace, "");
    if compact.ends_with('.') {
        compact.pop();
    }
    if compact == "node()" {
        return Some(Expression::Node);
    }
    if compact == DOCKER_HEALTH_CHECK {
        return Some(Expression::DockerHealthCheck);
    }
    if let Some((_, name)) = PREDICATES.into_iter().find(|(call, _)| compact == *call) {
        return Some(Expression::Predicate(name));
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
    fn alarm_node_and_login_expressions_are_parsed() {
        let raise = "rabbit_alarm:set_alarm({{resource_limit, disk, node()}, []}).";
        let alarm = |limits| Some(Expression::Alarm(limits));
        assert_eq!(parse_expression(raise), alarm(json!({"disk_alarm": true})));
        let end = "rabbit_alarm:clear_alarm({resource_limit, memory, 'rabbit@host'}).";
        assert_eq!(parse_expression(end), alarm(json!({"memory_alarm": false})));
        assert_eq!(parse_expression("node()."), Some(Expression::Node));
        for text in ["list_to_binary(\"NAME\")", "<<\"NAME\">>"] {
            let [user, password] = ["bob", "a b.)"].map(|name| text.replace("NAME", name));
            let call = format!("rabbit_access_control:check_user_pass_login({user}, {password}).");
            let (user, password) = ("bob".to_owned(), "a b.)".to_owned());
            assert_eq!(
                parse_expression(&call),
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
