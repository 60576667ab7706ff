//! `sluicectl doctor`: lists a broker's risks, most severe first, each with a next step.
//!
//! The broker reports its current problems. The checks here add what is not wrong yet: resources
//! that run low, and unsafe or ineffective configuration.

mod disk_limits;
mod fallback;

use clap::Args;
use management_api::text::shell_quoted;
use management_api::{DEFAULT_DEAD_LETTER_QUEUE, Problem, Problems};
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::output::{Format, bytes, count_of, escape};
use crate::problems;
use crate::terminal::print;

/// Check the broker for problems and list them, most severe first.
#[derive(Args, Debug)]
pub(crate) struct Doctor {}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Messages or clients are affected now.
    Now,
    /// Messages or clients will be affected.
    Soon,
    /// Worth knowing.
    Hint,
}

impl Severity {
    fn label(self) -> &'static str {
        match self {
            Self::Now => "NOW ",
            Self::Soon => "SOON",
            Self::Hint => "hint",
        }
    }
}

#[derive(Debug, PartialEq)]
struct Risk {
    severity: Severity,
    description: String,
    next_step: String,
    /// Set if the risk is one of the broker's current problems.
    problem: Option<Problem>,
}

/// The number of queues that are checked, starting with those that have the most ready messages.
const QUEUES_CHECKED_MAX: usize = 100;
/// The number of current problems that are shown.
const PROBLEMS_MAX: usize = 100;
/// The widest recommended mode of the data directory.
const DATA_DIR_MODE_MAX: u32 = 0o750;
/// The global parameter in which earlier releases listed the streams that their imports skipped.
const SKIPPED_STREAMS: &str = "skipped_streams";
/// A resource is low when less than this fraction of it is left.
const LOW_FRACTION: f64 = 0.2;

impl Doctor {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let client = context.client()?;
        let get = |path: &str| client.get(path).unwrap_or_default();
        let queues = format!(
            "/api/queues?page=1&page_size={QUEUES_CHECKED_MAX}&sort=messages_ready&sort_reverse=true"
        );
        let seen = BrokerSnapshot {
            overview: client.get("/api/overview")?,
            problems: problems::fetch(client, PROBLEMS_MAX),
            nodes: get("/api/nodes"),
            queues: get(&queues)["items"].take(),
            users: get("/api/users"),
            policies: get("/api/policies"),
            skipped_streams: get(&format!("/api/global-parameters/{SKIPPED_STREAMS}"))["value"]
                .take(),
            whoami: get("/api/whoami"),
        };
        let mut risks = seen.risks();
        risks.sort_by_key(|risk| risk.severity);
        match context.format() {
            Format::Table => print(&text(&risks)),
            _ => {
                let rows: Vec<Value> = risks.iter().map(Risk::json).collect();
                let usual = [("GRADE", "grade"), ("RISK", "risk"), ("NEXT", "next")];
                context.print_rows(&rows, &usual, "risk")?;
            }
        }
        Ok(())
    }
}

impl Risk {
    fn of(problem: &Problem) -> Self {
        Self {
            severity: match problem.is_critical() {
                true => Severity::Now,
                false => Severity::Soon,
            },
            description: problems::description(problem),
            next_step: problems::next_step(problem),
            problem: Some(problem.clone()),
        }
    }

    fn json(&self) -> Value {
        let grade = self.severity.label().trim();
        let mut row = json!({"grade": grade, "risk": self.description, "next": self.next_step});
        if let Some(problem) = &self.problem {
            row["problem"] = json!(problem);
        }
        row
    }
}

fn text(risks: &[Risk]) -> String {
    if risks.is_empty() {
        return "no risks found\n".into();
    }
    let line = |risk: &Risk| {
        format!(
            "{}  {}\n      {}\n",
            risk.severity.label(),
            escape::line(&risk.description),
            escape::line(&risk.next_step)
        )
    };
    risks.iter().map(line).collect()
}

/// The API responses that the checks examine.
#[derive(Debug, Default)]
struct BrokerSnapshot {
    overview: Value,
    /// `None` if the broker does not list them.
    problems: Option<Problems>,
    nodes: Value,
    queues: Value,
    users: Value,
    policies: Value,
    skipped_streams: Value,
    whoami: Value,
}

impl BrokerSnapshot {
    fn risks(&self) -> Vec<Risk> {
        let current = self.problems.iter().flat_map(|list| &list.items);
        let mut risks: Vec<Risk> = current.map(Risk::of).collect();
        let mut add = |grade, what: String, next: &str| {
            let next = next.to_owned();
            risks.push(Risk {
                severity: grade,
                description: what,
                next_step: next,
                problem: None,
            });
        };
        match &self.problems {
            Some(list) => {
                for (what, next) in problems::omissions(list) {
                    add(Severity::Soon, what, next);
                }
            }
            None => {
                for queue in items(&self.queues) {
                    fallback::check_queue(queue, &mut add);
                }
            }
        }
        for node in items(&self.nodes) {
            fallback::check_node(node, self.problems.as_ref(), &mut add);
            check_node(node, &mut add);
            disk_limits::check(node, self.problems.as_ref(), &mut add);
            check_partitions(node, &mut add);
            check_data_dir(node, &mut add);
            check_configuration(node, &mut add);
        }
        for stream in items(&self.skipped_streams) {
            check_skipped_stream(stream, &mut add);
        }
        if items(&self.nodes).count() == 1 {
            let what = "there is only one node: if it fails, the service is unavailable";
            add(
                Severity::Hint,
                what.into(),
                "run three nodes if queues must survive a node failure",
            );
        }
        for queue in items(&self.queues) {
            check_queue(queue, &mut add);
        }
        self.check_security(&mut add);
        if items(&self.policies).count() == 0 {
            let what = "no policy limits queue length: a queue without consumers can fill the disk";
            add(
                Severity::Hint,
                what.into(),
                "sluicectl declare policy bound --key max-length=1000000",
            );
        }
        risks
    }

    fn check_security(&self, add: &mut impl FnMut(Severity, String, &str)) {
        let guest = items(&self.users).find(|user| user["name"] == "guest");
        if guest.is_some() && self.whoami["name"] == "guest" {
            let what = "user guest exists and may still have its default password";
            add(
                Severity::Hint,
                what.into(),
                "sluicectl declare user NAME --secret - --tags administrator; sluicectl delete user guest",
            );
        }
        let listeners = || items(&self.overview["listeners"]);
        let is_open = |listener: &&Value| {
            let address = listener["ip_address"].as_str().unwrap_or_default();
            listener["tls"] != json!(true)
                && listener["protocol"] == "amqp"
                && !(address.starts_with("127.") || address == "::1")
        };
        if let Some(open) = listeners().find(is_open) {
            let port = &open["port"];
            let what =
                format!("passwords are sent in clear text: AMQP on port {port} does not use TLS");
            add(
                Severity::Hint,
                what,
                "set listeners.amqps and a TLS certificate, or listen on loopback only",
            );
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn number(object: &Value, key: &str) -> f64 {
    object[key].as_f64().unwrap_or_default()
}

fn check_node(node: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    if node["running"] == json!(false) {
        return;
    }
    let size = |key: &str| bytes(node[key].as_u64().unwrap_or_default());
    // An alarm is among the current problems.
    if node["mem_alarm"] != json!(true)
        && number(node, "mem_limit") > 0.0
        && number(node, "mem_used") > number(node, "mem_limit") * (1.0 - LOW_FRACTION)
    {
        let (used, limit) = (size("mem_used"), size("mem_limit"));
        let what = format!("node {name} is close to its memory limit: {used} of {limit}");
        add(Severity::Soon, what, "sluicectl top --by bytes");
    }
    if node["disk_free_alarm"] != json!(true)
        && number(node, "disk_free") < number(node, "disk_free_limit") * 2.0
    {
        let what = format!(
            "node {name} is close to its free disk space limit: {} free",
            size("disk_free")
        );
        add(
            Severity::Soon,
            what,
            "sluicectl top --by bytes; sluicectl queue disk NAME",
        );
    }
    if number(node, "fd_total") > 0.0
        && number(node, "fd_used") > number(node, "fd_total") * (1.0 - LOW_FRACTION)
    {
        let what = format!(
            "node {name} is close to its open file limit: {} of {}",
            node["fd_used"], node["fd_total"]
        );
        add(
            Severity::Soon,
            what,
            "raise the limit (ulimit -n, LimitNOFILE)",
        );
    }
}

/// Reports the running nodes that a node cannot reach directly.
fn check_partitions(node: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    for other in items(&node["partitions"]).filter_map(Value::as_str) {
        add(
            Severity::Soon,
            format!("node {name} reaches node {other} only through another node"),
            "check the network between the two nodes",
        );
    }
}

fn check_data_dir(node: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let mode = node["data_dir_mode"].as_str().unwrap_or_default();
    let Ok(mode) = u32::from_str_radix(mode, 8) else {
        return;
    };
    if mode & 0o777 & !DATA_DIR_MODE_MAX == 0 {
        return;
    }
    let name = node["name"].as_str().unwrap_or_default();
    let what = format!(
        "the data directory of node {name} has mode {mode:04o}, which is wider than \
         {DATA_DIR_MODE_MAX:04o}: other users may have access to messages and password hashes"
    );
    let directory = node["db_dir"]
        .as_str()
        .map_or_else(|| "DATA_DIR".to_owned(), shell_quoted);
    let next = format!("chmod {:04o} {directory}", mode & DATA_DIR_MODE_MAX);
    add(Severity::Soon, what, &next);
}

fn check_configuration(node: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    for finding in items(&node["configuration_findings"]) {
        let (grade, severity) = match finding["severity"].as_str() {
            Some("error") => (Severity::Now, "error"),
            _ => (Severity::Soon, "warning"),
        };
        let text = finding["text"].as_str().unwrap_or_default();
        let what = format!("configuration {severity} on node {name}: {text}");
        add(
            grade,
            what,
            "correct the configuration, then run sluicemq check-config",
        );
    }
}

fn check_skipped_stream(stream: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = stream["name"].as_str().unwrap_or_default();
    let vhost = stream["vhost"].as_str().unwrap_or_default();
    let what = format!(
        "stream '{name}' in vhost '{vhost}' was skipped by an import of an earlier release"
    );
    let next = format!(
        "import the definitions again, then: sluicectl clear_global_parameter {SKIPPED_STREAMS}"
    );
    add(Severity::Now, what, &next);
}

fn check_retention(stream: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    // A max-age of 0 has no effect.
    let is_limit = |value: &Value| match value.as_str() {
        Some(age) => age.bytes().any(|byte| matches!(byte, b'1'..=b'9')),
        None => !value.is_null(),
    };
    let is_set = |key: &str| {
        is_limit(&stream["arguments"][format!("x-{key}")])
            || is_limit(&stream["effective_policy_definition"][key])
    };
    if is_set("max-age") || is_set("max-length-bytes") {
        return;
    }
    let name = stream["name"].as_str().unwrap_or_default();
    let vhost = stream["vhost"].as_str().unwrap_or_default();
    let what = format!(
        "stream '{name}' in vhost '{vhost}' has no max-age or max-length-bytes in its arguments \
         or policies: it can fill the disk"
    );
    let next = format!(
        "sluicectl declare policy retention --apply-to streams --key max-age=7D --vhost {}",
        shell_quoted(vhost)
    );
    add(Severity::Hint, what, &next);
}

fn check_queue(queue: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = queue["name"].as_str().unwrap_or_default();
    let vhost = queue["vhost"].as_str().unwrap_or_default();
    let why = format!(
        "sluicectl queue why {} --vhost {}",
        shell_quoted(name),
        shell_quoted(vhost)
    );
    if queue["type"] == "stream" {
        return check_retention(queue, add);
    }
    let ready = number(queue, "messages_ready");
    if queue["state"] == "paused" {
        let what = format!("queue '{name}' in vhost '{vhost}' is paused");
        let resume = format!(
            "sluicectl queue resume {} --vhost {}",
            shell_quoted(name),
            shell_quoted(vhost)
        );
        add(Severity::Soon, what, &resume);
    }
    // If such a queue grows or is full, it is among the current problems. So is the default
    // dead-letter queue. Past drops say nothing about the messages that are there.
    let is_listed = name == DEFAULT_DEAD_LETTER_QUEUE
        || items(&queue["problems"]).any(|kind| kind != "messages-dropped");
    if ready > 0.0 && queue["consumers"] == 0 && !is_listed {
        let what = format!(
            "queue '{name}' in vhost '{vhost}' has {} and no consumers",
            count_of(ready, "messages")
        );
        add(Severity::Hint, what, &why);
    }
    if queue["durable"] == json!(false) && ready > 0.0 && queue["exclusive"] != json!(true) {
        let what = format!(
            "queue '{name}' in vhost '{vhost}' is not durable: its messages will be lost on \
             restart"
        );
        add(
            Severity::Hint,
            what,
            "delete the queue and declare it again as durable",
        );
    }
}

#[cfg(test)]
mod tests {
    use management_api::ProblemObject;

    use super::*;

    fn problem(kind: &str, name: &str) -> Problem {
        Problem {
            kind: kind.into(),
            severity: Problem::CRITICAL.into(),
            object: ProblemObject {
                name: name.into(),
                ..ProblemObject::default()
            },
            ..Problem::default()
        }
    }

    #[test]
    fn the_greatest_risks_come_first() {
        let seen = BrokerSnapshot {
            nodes: json!([
                {"name": "a", "running": true, "mem_used": 90, "mem_limit": 100,
                 "disk_free": 5, "disk_free_limit": 10, "disk_free_alarm": true},
                {"name": "b", "running": false},
            ]),
            queues: json!([{"name": "q", "vhost": "/", "durable": true, "state": "running",
                            "messages_ready": 5, "consumers": 0}]),
            policies: json!([{"name": "p"}]),
            ..BrokerSnapshot::default()
        };
        let mut risks = seen.risks();
        risks.sort_by_key(|risk| risk.severity);
        insta::assert_snapshot!(text(&risks), @r"
        NOW   node a is blocking publishers: disk alarm (5 B free)
              sluicectl top --by bytes; sluicectl queue disk NAME
        NOW   node b is down
              check the node's log, then start it
        SOON  node a is close to its memory limit: 90 B of 100 B
              sluicectl top --by bytes
        hint  queue 'q' in vhost '/' has 5 messages and no consumers
              sluicectl queue why 'q' --vhost '/'
        ");
    }

    #[test]
    fn the_brokers_problems_replace_the_checks_for_older_brokers() {
        let alarm = Problem {
            summary: "node a is blocking all publishers".into(),
            cause: "disk alarm".into(),
            next: "enlarge the disk".into(),
            command: Some("sluicectl disk".into()),
            duration_ms: 61_000,
            ..problem("disk-alarm", "a")
        };
        let seen = BrokerSnapshot {
            problems: Some(Problems {
                total: 2,
                items: vec![alarm],
                unreported_nodes: vec!["b".into()],
            }),
            nodes: json!([
                {"name": "a", "disk_free": 5, "disk_free_limit": 10, "disk_free_alarm": true},
                {"name": "b"},
            ]),
            policies: json!([{"name": "p"}]),
            ..BrokerSnapshot::default()
        };
        insta::assert_snapshot!(text(&seen.risks()), @r"
        NOW   node a is blocking all publishers (for 1 min 1 s): disk alarm
              enlarge the disk; see sluicectl disk
        SOON  1 more problem not shown
              GET /api/problems?limit=500 lists more
        SOON  node b did not report its problems
              check its log, or finish the upgrade
        ");
    }

    #[test]
    fn only_what_the_brokers_list_lacks_is_added_from_the_nodes() {
        let used = |percent: u64| {
            json!({"used_bytes": percent, "limit_bytes": 100, "percent": percent,
                   "reached": percent >= 100})
        };
        let usage = json!({
            "memory": used(0), "store": used(100), "temp": used(85),
            "vhosts": {"shop": {"memory": used(0), "disk": used(100)}},
        });
        let listed = [
            problem("node-unreachable", "c"),
            problem("store-limit", "a"),
            problem("vhost-disk-limit", "shop"),
        ];
        let seen = BrokerSnapshot {
            problems: Some(Problems {
                total: 3,
                items: listed.into(),
                unreported_nodes: vec!["b".into()],
            }),
            nodes: json!([
                {"name": "a", "running": true, "usage": usage},
                {"name": "b", "running": true, "usage": usage, "mem_alarm": true},
                {"name": "c", "running": false},
            ]),
            policies: json!([{"name": "p"}]),
            ..BrokerSnapshot::default()
        };
        let mut added = seen.risks();
        added.retain(|risk| risk.problem.is_none());
        let added: Vec<String> = added.into_iter().map(|risk| risk.description).collect();
        let wanted = [
            "node b did not report its problems",
            "node a is close to storage.temp_limit: 85 B of 100 B (85.0%)",
            "node b is blocking publishers: memory alarm (0 B used)",
            "node b is blocking publishers at storage.store_limit: 100 B of 100 B (100.0%)",
            "node b is close to storage.temp_limit: 85 B of 100 B (85.0%)",
        ];
        assert_eq!(added, wanted);
    }

    #[test]
    fn a_broker_without_risks_has_none() {
        let seen = BrokerSnapshot {
            nodes: json!([{"name": "a", "running": true}, {"name": "b", "running": true}]),
            policies: json!([{"name": "p"}]),
            ..BrokerSnapshot::default()
        };
        assert_eq!(text(&seen.risks()), "no risks found\n");
    }

    #[test]
    fn a_broken_link_is_reported_with_both_nodes() {
        let seen = BrokerSnapshot {
            nodes: json!([
                {"name": "a", "running": true, "partitions": ["b"]},
                {"name": "b", "running": true},
            ]),
            policies: json!([{"name": "p"}]),
            ..BrokerSnapshot::default()
        };
        let risks = seen.risks().into_iter();
        let found: Vec<String> = risks.map(|risk| risk.description).collect();
        assert_eq!(found, ["node a reaches node b only through another node"]);
    }

    fn report(node: Value) -> String {
        let seen = BrokerSnapshot {
            nodes: json!([node, {"name": "b"}]),
            policies: json!([{"name": "p"}]),
            ..BrokerSnapshot::default()
        };
        text(&seen.risks())
    }

    #[test]
    fn a_wide_data_directory_is_reported_with_the_command_that_narrows_it() {
        let with_mode = |mode: &str| {
            let node = json!({"name": "a", "db_dir": "/it's here", "data_dir_mode": mode});
            report(node)
        };
        for mode in ["0750", "0700", "2750"] {
            assert_eq!(with_mode(mode), "no risks found\n");
        }
        for (mode, narrowed) in [("0755", "0750"), ("0770", "0750"), ("0705", "0700")] {
            let shown = with_mode(mode);
            assert!(shown.contains(&format!("has mode {mode}")), "{shown}");
            let command = format!(r"chmod {narrowed} '/it'\''s here'");
            assert!(shown.contains(&command), "{shown}");
        }
    }

    #[test]
    fn configuration_findings_keep_their_severity() {
        let node = json!({"name": "a", "configuration_findings": [
            {"severity": "error", "text": "one"},
            {"severity": "warning", "text": "two"},
        ]});
        let shown = report(node);
        assert!(shown.contains("NOW   configuration error on node a: one\n"));
        assert!(shown.contains("SOON  configuration warning on node a: two\n"));
    }
}
