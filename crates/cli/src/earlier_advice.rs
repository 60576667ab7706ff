//! Withholds the commands that can lose messages from the advice of nodes of 0.2.0 and 0.3.0.

use management_api::risk_checks::next_step;
use management_api::{Problem, Risk};

/// How the unsafe commands of problems begin.
const COMMANDS: [&str; 4] = [
    "sluicectl redrive '",
    "sluicectl shovel resume ",
    "sluicectl shovel restart ",
    "sluicectl federation restart ",
];

const LIMIT_STEP: &str = "set a limit above what it holds, in a new policy that matches nothing \
                          else and has the keys of its present one; a lower limit deletes messages";

/// How the unsafe next steps of other risks begin, and what replaces them.
const STEPS: [(&str, &str); 5] = [
    ("sluicectl declare policy ", LIMIT_STEP),
    ("add max-length ", LIMIT_STEP),
    ("sluicectl declare user ", "change its password"),
    (
        "delete the queue ",
        "replace it with a durable queue once it is empty",
    ),
    (
        "import the definitions ",
        "declare it with its bindings, then clear the global parameter skipped_streams",
    ),
];

pub(crate) fn correct_problem(problem: &mut Problem) {
    problem
        .command
        .take_if(|command| COMMANDS.iter().any(|start| command.starts_with(start)));
}

pub(crate) fn correct_risk(risk: &mut Risk) {
    if let Some(problem) = &mut risk.problem {
        correct_problem(problem);
        risk.next = next_step(problem);
    } else if let Some((_, step)) = STEPS.iter().find(|(start, _)| risk.next.starts_with(start)) {
        risk.next = (*step).to_owned();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn corrected(risk: Value) -> String {
        let mut risk = serde_json::from_value(risk).expect("a risk");
        correct_risk(&mut risk);
        risk.next
    }

    #[test]
    fn only_unsafe_commands_are_withheld() {
        let bound = "sluicectl declare policy bound --key max-length=1000000 --vhost '/'";
        assert_eq!(corrected(json!({"next": bound})), LIMIT_STEP);
        let why = "sluicectl queue why 'q' --vhost '/'";
        assert_eq!(corrected(json!({"next": why})), why);

        let of_problem = |command: &str| {
            let problem = Problem {
                next: "fix it".into(),
                command: Some(command.into()),
                ..Problem::default()
            };
            corrected(json!({"problem": problem}))
        };
        assert_eq!(of_problem("sluicectl redrive 'q' --vhost '/'"), "fix it");
        let preview = "sluicectl redrive --dry-run 'q' --vhost '/'";
        assert_eq!(of_problem(preview), format!("fix it; see {preview}"));
    }
}
