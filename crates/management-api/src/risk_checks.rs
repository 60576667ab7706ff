//! The checks for risks: what is not wrong yet, such as resources that run low and unsafe or
//! ineffective configuration.
//!
//! They are a pure function of the API's JSON. The broker runs them for `GET /api/diagnosis`, and
//! `sluicectl doctor` for a broker that lacks that route.

mod command_text;
mod disk_limits;
mod fallback;
mod problem_text;

use serde_json::{Value, json};

pub use self::command_text::{queue_command, quoted, vhost_command};
pub use self::problem_text::{description, next_step, omissions};
use crate::text::{bytes, counted, shell_quoted};
use crate::{DEFAULT_DEAD_LETTER_QUEUE, Diagnosis, Problem, Problems, Risk};

/// The number of queues that are checked, starting with those that have the most ready messages.
pub const QUEUES_CHECKED_MAX: usize = 100;
/// The number of current problems that are shown.
pub const PROBLEMS_MAX: usize = 100;
/// The widest recommended mode of the data directory.
const DATA_DIR_MODE_MAX: u32 = 0o750;
/// A resource is low when less than this fraction of it is left.
const LOW_FRACTION: f64 = 0.2;
/// The settings that limit the length of a queue.
const LENGTH_LIMITS: [&str; 4] = [
    "max-length",
    "max-length-bytes",
    "capacity",
    "capacity-messages",
];
/// The grades, the most severe first.
const GRADES: [&str; 4] = [Risk::NOW, Risk::SOON, Risk::HINT, Risk::SKIPPED];

/// Something that checks need, and that may be unavailable.
#[derive(Clone, Copy, Debug)]
pub enum Input {
    /// The list of current problems.
    Problems,
    /// The nodes and their listeners.
    Nodes,
    /// The queues that the user may see.
    Queues,
    /// What only an administrator sees.
    AllVhosts,
}

impl Input {
    /// Returns what cannot be checked without it, and the next step.
    fn skipped(self) -> (&'static str, &'static str) {
        match self {
            Self::Problems => (
                "publishers, consumers, dead letters and links",
                "check the broker's log",
            ),
            Self::Nodes => (
                "the nodes, their resources, configuration and listeners",
                "ask as a user with the tag monitoring",
            ),
            Self::Queues => ("the queues", "sluicectl list queues"),
            Self::AllVhosts => (
                "the queues of vhosts in which the user has no permissions",
                "ask as an administrator",
            ),
        }
    }
}

impl Diagnosis {
    /// Puts the most severe risks first, and keeps the order within each grade.
    pub fn sort(&mut self) {
        let rank = |risk: &Risk| GRADES.iter().position(|grade| *grade == risk.grade);
        self.risks.sort_by_key(rank);
    }
}

/// The next step for an account that has the password `guest`.
pub const REPLACE_GUEST: &str = "change its password, or move its clients to another user before \
    you delete it, which closes their connections; see sluicectl list connections";

/// The API responses that the checks examine.
#[derive(Debug, Default)]
pub struct BrokerSnapshot {
    /// `None` if the broker does not list them.
    pub problems: Option<Problems>,
    /// The list of nodes.
    pub nodes: Value,
    /// The listeners, as in the overview.
    pub listeners: Value,
    /// At most [`QUEUES_CHECKED_MAX`] queues.
    pub queues: Value,
    /// The number of all queues that the user may see.
    pub queue_count: u64,
    /// Whether the user is the stored user `guest` of a broker that checks no passwords itself.
    pub is_guest: bool,
    /// What could not be read, and why.
    pub unavailable: Vec<(Input, String)>,
}

impl BrokerSnapshot {
    /// Records that an input could not be read.
    pub fn lacks(&mut self, input: Input, why: &str) {
        self.unavailable.push((input, why.to_owned()));
    }

    /// Runs all checks.
    pub fn diagnose(&self) -> Diagnosis {
        let current = self.problems.iter().flat_map(|list| &list.items);
        let mut risks: Vec<Risk> = current.map(risk_of).collect();
        let mut add = |grade: &str, risk: String, next: &str| {
            risks.push(Risk {
                grade: grade.to_owned(),
                risk,
                next: next.to_owned(),
                problem: None,
            });
        };
        match &self.problems {
            Some(list) => {
                for (what, next) in omissions(list) {
                    add(Risk::SOON, what, next);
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
        if items(&self.nodes).count() == 1 {
            let what = "there is only one node: if it fails, the service is unavailable";
            let next = "run three nodes if queues must survive a node failure";
            add(Risk::HINT, what.into(), next);
        }
        for queue in items(&self.queues) {
            check_queue(queue, &mut add);
        }
        self.check_security(&mut add);
        check_length_limits(&self.queues, &mut add);
        self.report_skipped(&mut add);
        let mut diagnosis = Diagnosis { risks };
        diagnosis.sort();
        diagnosis
    }

    fn report_skipped(&self, add: &mut impl FnMut(&str, String, &str)) {
        for (input, why) in &self.unavailable {
            let (what, next) = input.skipped();
            add(
                Risk::SKIPPED,
                format!("could not check {what}: {why}"),
                next,
            );
        }
        for node in items(&self.nodes) {
            // Only the row of a node that has not responded has this field.
            if node["running"] == true && node["cluster_address"].is_string() {
                let name = node["name"].as_str().unwrap_or_default();
                let what = format!("could not check node {name}: it did not respond");
                add(Risk::SKIPPED, what, "check its log, and try again");
            }
        }
        let unchecked = self
            .queue_count
            .saturating_sub(items(&self.queues).count() as u64);
        if unchecked > 0 {
            let what = format!(
                "did not check the settings of {}: only the {QUEUES_CHECKED_MAX} with the most \
                 ready messages are checked",
                counted(unchecked, "queue")
            );
            add(Risk::SKIPPED, what, "sluicectl list queues");
        }
    }

    fn check_security(&self, add: &mut impl FnMut(&str, String, &str)) {
        if self.is_guest {
            let what = "user guest exists and may still have its default password";
            add(Risk::HINT, what.into(), REPLACE_GUEST);
        }
        let listeners = || items(&self.listeners);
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
                Risk::HINT,
                what,
                "set listeners.amqps and a TLS certificate, or listen on loopback only",
            );
        }
    }
}

fn risk_of(problem: &Problem) -> Risk {
    let grade = if problem.is_critical() {
        Risk::NOW
    } else {
        Risk::SOON
    };
    Risk {
        grade: grade.to_owned(),
        risk: description(problem),
        next: next_step(problem),
        problem: Some(problem.clone()),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn number(object: &Value, key: &str) -> f64 {
    object[key].as_f64().unwrap_or_default()
}

fn check_node(node: &Value, add: &mut impl FnMut(&str, String, &str)) {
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
        add(Risk::SOON, what, "sluicectl top --once --by bytes");
    }
    if number(node, "fd_total") > 0.0
        && number(node, "fd_used") > number(node, "fd_total") * (1.0 - LOW_FRACTION)
    {
        let what = format!(
            "node {name} is close to its open file limit: {} of {}",
            node["fd_used"], node["fd_total"]
        );
        add(
            Risk::SOON,
            what,
            "raise the limit (ulimit -n, LimitNOFILE, or --ulimit nofile for a container)",
        );
    }
}

/// Reports the running nodes that a node cannot reach directly.
fn check_partitions(node: &Value, add: &mut impl FnMut(&str, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    for other in items(&node["partitions"]).filter_map(Value::as_str) {
        add(
            Risk::SOON,
            format!("node {name} reaches node {other} only through another node"),
            "check the network between the two nodes",
        );
    }
}

fn check_data_dir(node: &Value, add: &mut impl FnMut(&str, String, &str)) {
    let mode = node["data_dir_mode"].as_str().unwrap_or_default();
    let Ok(mode) = u32::from_str_radix(mode, 8) else {
        return;
    };
    // The image and Kubernetes provide a directory that root owns and the broker cannot change. The
    // broker's files in it are private, so the only risk is that others can replace them.
    let is_foreign = node["data_dir_owned"] == false;
    let is_protected = mode & 0o002 == 0 || node["data_dir_sticky"] == true;
    if mode & 0o777 & !DATA_DIR_MODE_MAX == 0 || (is_foreign && is_protected) {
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
    let next = if is_foreign {
        format!(
            "the broker does not own it: run chmod +t {directory} as its owner, for a container \
             on the host or in an init container"
        )
    } else {
        format!("chmod {:04o} {directory}", mode & DATA_DIR_MODE_MAX)
    };
    add(Risk::SOON, what, &next);
}

fn check_configuration(node: &Value, add: &mut impl FnMut(&str, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    for finding in items(&node["configuration_findings"]) {
        let (grade, severity) = match finding["severity"].as_str() {
            Some("error") => (Risk::NOW, "error"),
            _ => (Risk::SOON, "warning"),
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

fn check_retention(stream: &Value, add: &mut impl FnMut(&str, String, &str)) {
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
    let choice = "choose how much it must keep: either limit deletes older messages at once";
    add(Risk::HINT, what, &limit_step(choice, stream));
}

/// Returns the next step for a queue without a limit. No command can set one safely: every limit
/// deletes or refuses messages, and a policy replaces any other on the queues to which it applies.
fn limit_step(choice: &str, queue: &Value) -> String {
    let text = |key: &str| queue[key].as_str().unwrap_or_default();
    // Adding a key to the present policy would limit its other queues too, or make those of
    // another type skip it.
    let kept = match text("policy") {
        "" => String::new(),
        policy => format!(", with the keys of policy '{policy}' and a higher priority"),
    };
    let show = queue_command("sluicectl show queue", text("name"), text("vhost"));
    format!("{choice}; set it in a new policy that matches nothing else{kept}; see {show}")
}

fn check_queue(queue: &Value, add: &mut impl FnMut(&str, String, &str)) {
    let name = queue["name"].as_str().unwrap_or_default();
    let vhost = queue["vhost"].as_str().unwrap_or_default();
    let why = queue_command("sluicectl queue why", name, vhost);
    if queue["type"] == "stream" {
        return check_retention(queue, add);
    }
    let ready = number(queue, "messages_ready");
    if queue["state"] == "paused" {
        let what = format!("queue '{name}' in vhost '{vhost}' is paused");
        let resume = queue_command("sluicectl queue resume", name, vhost);
        add(Risk::SOON, what, &resume);
    }
    // If such a queue grows or is full, it is among the current problems. So is the default
    // dead-letter queue. These kinds say nothing about the messages that are there.
    let unrelated = [
        "messages-dropped",
        "delivery-limit-exceeded",
        "too-few-replicas",
    ];
    let is_listed = name == DEFAULT_DEAD_LETTER_QUEUE
        || items(&queue["problems"]).any(|kind| unrelated.iter().all(|other| kind != *other));
    if ready > 0.0 && queue["consumers"] == 0 && !is_listed {
        let what = format!(
            "queue '{name}' in vhost '{vhost}' has {} and no consumers",
            counted(ready, "message")
        );
        add(Risk::HINT, what, &why);
    }
    if queue["durable"] == json!(false) && ready > 0.0 && queue["exclusive"] != json!(true) {
        let what = format!(
            "queue '{name}' in vhost '{vhost}' is not durable: its messages will be lost on \
             restart"
        );
        add(
            Risk::HINT,
            what,
            "declare a durable queue, and move the bindings, clients and messages to it",
        );
    }
}

/// Reports, as one risk, the queues whose arguments and policies set no limit on their length.
fn check_length_limits(queues: &Value, add: &mut impl FnMut(&str, String, &str)) {
    let mut unlimited = items(queues).filter(|queue| {
        let is_set = |key: &str| {
            !queue["arguments"][format!("x-{key}")].is_null()
                || !queue["effective_policy_definition"][key].is_null()
        };
        // A stream has a check of its own, and the broker limits the default dead-letter queue.
        queue["type"] != "stream"
            && queue["name"] != DEFAULT_DEAD_LETTER_QUEUE
            && queue["exclusive"] != true
            && !LENGTH_LIMITS.into_iter().any(is_set)
    });
    let Some(first) = unlimited.next() else {
        return;
    };
    let name = first["name"].as_str().unwrap_or_default();
    let vhost = first["vhost"].as_str().unwrap_or_default();
    let others = match unlimited.count() {
        0 => String::new(),
        count => format!(" or of {}", counted(count, "other queue")),
    };
    let what = format!(
        "no policy limits the length of queue '{name}' in vhost '{vhost}'{others}: a queue \
         without consumers can fill the disk"
    );
    let choice = "choose a limit above its length: by default max-length deletes the oldest \
                  messages, while SluiceMQ's capacity-messages blocks publishers, which then \
                  need confirms";
    add(Risk::HINT, what, &limit_step(choice, first));
}
