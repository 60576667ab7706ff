//! `sluicectl doctor`: prints the broker's diagnosis, most severe first, each with a next step.

use clap::Args;
use management_api::risk_checks::{BrokerSnapshot, Input, QUEUES_CHECKED_MAX};
use management_api::{Client, ClientError, Diagnosis, Risk};
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{Result, is_not_found};
use crate::output::Format;
use crate::terminal::print;

/// Check the broker for problems and list them, most severe first.
#[derive(Args, Debug)]
pub(crate) struct Doctor {}

impl Doctor {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let client = context.client()?;
        let diagnosis = match client.get_as::<Diagnosis>("/api/diagnosis") {
            Err(ClientError::Refused { status: 404, .. }) => snapshot(client)?.diagnose(),
            response => response?,
        };
        match context.format() {
            Format::Table => print(&text(&diagnosis.risks)),
            _ => {
                let rows: Vec<Value> = diagnosis.risks.iter().map(|risk| json!(risk)).collect();
                let defaults = [("GRADE", "grade"), ("RISK", "risk"), ("NEXT", "next")];
                context.print_rows(&rows, &defaults, "risk")?;
            }
        }
        Ok(())
    }
}

/// Reads what the checks need from RabbitMQ, which does not run them.
fn snapshot(client: &Client) -> Result<BrokerSnapshot> {
    let mut overview = client.get("/api/overview")?;
    let me = client.get("/api/whoami")?;
    let lacks_guest = || {
        client
            .get("/api/users/guest")
            .is_err_and(|error| is_not_found(&error))
    };
    let mut snapshot = BrokerSnapshot {
        listeners: overview["listeners"].take(),
        is_guest: me["name"] == "guest" && !lacks_guest(),
        ..BrokerSnapshot::default()
    };
    snapshot.lacks(Input::Problems, "the broker has no list of problems");
    match client.get("/api/nodes") {
        Ok(nodes) => snapshot.nodes = nodes,
        Err(error) => snapshot.lacks(Input::Nodes, &error.to_string()),
    }
    let queues = format!(
        "/api/queues?page=1&page_size={QUEUES_CHECKED_MAX}&sort=messages_ready&sort_reverse=true"
    );
    match client.get(&queues) {
        Ok(mut page) => {
            snapshot.queue_count = page["total_count"].as_u64().unwrap_or_default();
            snapshot.queues = page["items"].take();
        }
        Err(error) => snapshot.lacks(Input::Queues, &error.to_string()),
    }
    // The tags are a list, or one string in older versions of RabbitMQ.
    if !me["tags"].to_string().contains("administrator") {
        snapshot.lacks(Input::AllVhosts, "the user is not an administrator");
    }
    Ok(snapshot)
}

fn text(risks: &[Risk]) -> String {
    if risks.is_empty() {
        return "no risks found\n".into();
    }
    let line = |risk: &Risk| {
        format!(
            "{:<4}  {}\n      {}\n",
            escape::line(&risk.grade),
            escape::line(&risk.risk),
            escape::line(&risk.next)
        )
    };
    risks.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use management_api::{Problem, ProblemObject, Problems};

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
        let snapshot = BrokerSnapshot {
            nodes: json!([
                {"name": "a", "running": true, "mem_used": 90, "mem_limit": 100,
                 "disk_free": 5, "disk_free_limit": 10, "disk_free_alarm": true},
                {"name": "b", "running": false},
            ]),
            queues: json!([{"name": "q", "vhost": "/", "durable": true, "state": "running",
                            "messages_ready": 5, "consumers": 0, "arguments": {"x-max-length": 9}}]),
            ..BrokerSnapshot::default()
        };
        let risks = snapshot.diagnose().risks;
        insta::assert_snapshot!(text(&risks), @r"
        NOW   node a is blocking publishers: disk alarm (5 B free)
              sluicectl top --once --by bytes
        NOW   node b is down
              check the node's log, then start it
        SOON  node a is close to its memory limit: 90 B of 100 B
              sluicectl top --once --by bytes
        hint  queue 'q' in vhost '/' has 5 messages and no consumers
              sluicectl queue why 'q' --vhost '/'
        ");
    }

    #[test]
    fn the_brokers_problems_replace_the_checks_of_the_node_list() {
        let alarm = Problem {
            summary: "node a is blocking all publishers".into(),
            cause: "disk alarm".into(),
            next: "enlarge the disk".into(),
            command: Some("sluicectl disk".into()),
            duration_ms: 61_000,
            ..problem("disk-alarm", "a")
        };
        let snapshot = BrokerSnapshot {
            problems: Some(Problems {
                total: 2,
                items: vec![alarm],
                unreported_nodes: vec!["b".into()],
            }),
            nodes: json!([
                {"name": "a", "disk_free": 5, "disk_free_limit": 10, "disk_free_alarm": true},
                {"name": "b"},
            ]),
            ..BrokerSnapshot::default()
        };
        insta::assert_snapshot!(text(&snapshot.diagnose().risks), @r"
        NOW   node a is blocking all publishers (for 1 min 1 s): disk alarm
              enlarge the disk; see sluicectl disk
        SOON  1 more problem not shown
              GET /api/problems?limit=500 lists more
        SOON  node b did not report its problems
              check its log, and try again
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
        let snapshot = BrokerSnapshot {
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
            ..BrokerSnapshot::default()
        };
        let mut added = snapshot.diagnose().risks;
        added.retain(|risk| risk.problem.is_none());
        let added: Vec<String> = added.into_iter().map(|risk| risk.risk).collect();
        let wanted = [
            "node b is blocking publishers: memory alarm (0 B used)",
            "node b is blocking publishers at storage.store_limit: 100 B of 100 B (100.0%)",
            "node b did not report its problems",
            "node a is close to storage.temp_limit: 85 B of 100 B (85.0%)",
            "node b is close to storage.temp_limit: 85 B of 100 B (85.0%)",
        ];
        assert_eq!(added, wanted);
    }

    #[test]
    fn a_broker_without_risks_has_none() {
        let snapshot = BrokerSnapshot {
            nodes: json!([{"name": "a", "running": true}, {"name": "b", "running": true}]),
            ..BrokerSnapshot::default()
        };
        assert_eq!(text(&snapshot.diagnose().risks), "no risks found\n");
    }

    #[test]
    fn a_broken_link_is_reported_with_both_nodes() {
        let snapshot = BrokerSnapshot {
            nodes: json!([
                {"name": "a", "running": true, "partitions": ["b"]},
                {"name": "b", "running": true},
            ]),
            ..BrokerSnapshot::default()
        };
        let risks = snapshot.diagnose().risks.into_iter();
        let found: Vec<String> = risks.map(|risk| risk.risk).collect();
        assert_eq!(found, ["node a reaches node b only through another node"]);
    }

    fn report(node: Value) -> String {
        let snapshot = BrokerSnapshot {
            nodes: json!([node, {"name": "b"}]),
            ..BrokerSnapshot::default()
        };
        text(&snapshot.diagnose().risks)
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
    fn a_data_directory_of_another_user_is_reported_only_if_others_can_replace_its_files() {
        let with_mode = |mode: &str, is_sticky: bool| {
            report(
                json!({"name": "a", "db_dir": "/data", "data_dir_mode": mode,
                          "data_dir_owned": false, "data_dir_sticky": is_sticky}),
            )
        };
        assert_eq!(with_mode("0777", true), "no risks found\n");
        assert_eq!(with_mode("0775", false), "no risks found\n");
        assert!(with_mode("0777", false).contains("chmod +t '/data' as its owner"));
    }

    #[test]
    fn checks_that_could_not_run_are_listed() {
        let mut snapshot = BrokerSnapshot {
            queue_count: 2,
            ..BrokerSnapshot::default()
        };
        snapshot.lacks(Input::Nodes, "Not monitor user");
        let shown = text(&snapshot.diagnose().risks);
        assert!(
            shown.starts_with("SKIP  could not check the nodes"),
            "{shown}"
        );
        assert!(
            shown.contains("did not check the settings of 2 queues"),
            "{shown}"
        );
    }

    #[test]
    fn only_a_policy_with_a_limit_counts_as_limiting_a_queue() {
        let with_policy = |definition: Value| {
            let snapshot = BrokerSnapshot {
                queues: json!([{"name": "q", "vhost": "/", "policy": "p",
                                "effective_policy_definition": definition}]),
                ..BrokerSnapshot::default()
            };
            text(&snapshot.diagnose().risks)
        };
        assert_eq!(with_policy(json!({"capacity": 9})), "no risks found\n");
        assert!(with_policy(json!({"message-ttl": 9})).contains("the keys of policy 'p'"));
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
