//! Three teams share three nodes, each with its own directory, user and CI. Each rolls out, breaks,
//! reverts and prunes its set of policy files, and the others notice nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use integration_tests::programs::built;
use integration_tests::{Channel, Connection, Login, expect_after, expect_soon};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::local_cluster::{NODES, TestCluster};

/// The vhost, the set and the CI user of a team have its name.
const TEAMS: [&str; 3] = ["orders", "email", "video"];
const BACKLOG: u64 = 5;
/// A set that waits is tried again after this time.
const RETRY: Duration = Duration::from_secs(5);

/// How the files of the teams reach the cluster.
#[derive(Clone, Copy, PartialEq)]
enum Delivery {
    /// Each CI runs `policy apply`.
    Apply,
    /// Each CI copies its file into the directory of every node.
    Directory,
}

struct Company {
    cluster: TestCluster,
    root: TempDir,
    delivery: Delivery,
}

fn write(path: &Path, text: &str) {
    let new = path.with_extension("new");
    fs::write(&new, text).expect("It is writable.");
    fs::rename(new, path).expect("It is writable.");
}

fn file(team: &str, max_length: u64, more_queues: &[&str]) -> String {
    let queues = ["jobs"].iter().chain(more_queues);
    let queues = Vec::from_iter(queues.map(|name| json!({"name": name, "type": "quorum"})));
    let policy =
        json!({"name": "limit", "pattern": "^jobs$", "definition": {"max-length": max_length}});
    let vhost = json!({"queues": queues, "policies": [policy]});
    format!(
        "version: 2\nname: {team}\nprune: true\nvhosts: {}\n",
        json!({team: vhost})
    )
}

/// Returns the node that a team talks to.
fn node_of(team: &str) -> u64 {
    let position = TEAMS.iter().position(|name| *name == team);
    position.expect("It is a team.") as u64 + 1
}

impl Company {
    fn start(delivery: Delivery) -> Self {
        let root = tempfile::tempdir().expect("There is a temporary directory.");
        let mut company = Self {
            cluster: TestCluster::start(),
            root,
            delivery,
        };
        let http = company.cluster.http(1);
        let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
        for team in TEAMS {
            fs::create_dir(company.directory(team)).expect("It is writable.");
            http.put(&format!("/api/vhosts/{team}"), &json!({}));
            http.put(
                &format!("/api/users/{team}"),
                &json!({"password": team, "tags": "policymaker"}),
            );
            for user in [team, "guest"] {
                http.put(&format!("/api/permissions/{team}/{user}"), &all);
            }
        }
        for node in (1..=NODES).filter(|_| delivery == Delivery::Directory) {
            fs::create_dir(company.directory(&node.to_string())).expect("It is writable.");
            company.restart(node);
        }
        company
    }

    fn directory(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn restart(&mut self, node: u64) {
        self.cluster.terminate_nodes(&[node]);
        let path = format!(
            "policies.path={}",
            self.directory(&node.to_string()).display()
        );
        match self.delivery {
            Delivery::Apply => self.cluster.restart(&[node]),
            Delivery::Directory => self.cluster.restart_with(node, &["--set", &path]),
        }
    }

    /// Runs `sluicectl policy` in a team's directory, as its user. Returns the output of a failure.
    fn run(&self, team: &str, command: &str, options: &[&str]) -> Result<(), String> {
        let address = self
            .cluster
            .node(node_of(team))
            .management()
            .expect("It has the HTTP API.");
        let mut program = Command::new(built("sluicectl"));
        program.current_dir(self.directory(team));
        program.args(["--url", &format!("http://{address}")]);
        program.args(["--user", team, "--password", team]);
        program
            .args(["policy", command, "policies.yaml"])
            .args(options);
        let output = program.output().expect("sluicectl runs.");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(())
        } else {
            Err(text)
        }
    }

    fn owner(&self) -> &'static str {
        match self.delivery {
            Delivery::Apply => "--owner=client",
            Delivery::Directory => "--owner=broker",
        }
    }

    /// Commits a file, and returns the result of the team's CI check.
    fn review(&self, team: &str, text: &str) -> Result<(), String> {
        write(&self.directory(team).join("policies.yaml"), text);
        self.run(team, "check", &["--fail-on-warning"])?;
        self.run(team, "plan", &[self.owner(), "--fail-on-loss"])
    }

    fn ship(&self, name: &str, text: &str) {
        for node in 1..=NODES {
            write(&self.directory(&node.to_string()).join(name), text);
        }
    }

    #[track_caller]
    fn roll_out(&self, team: &str, text: &str) {
        expect_after(RETRY, "the review", &Ok(()), || self.review(team, text));
        match self.delivery {
            Delivery::Apply => assert_eq!(self.run(team, "apply", &[]), Ok(())),
            Delivery::Directory => self.ship(&format!("{team}.yaml"), text),
        }
        self.expect_no_drift(team);
    }

    /// Deploys a file although its review fails, and checks that it is refused for this reason.
    #[track_caller]
    fn force(&self, team: &str, text: &str, (problem, reason): (&str, &str)) {
        let review = self.review(team, text).expect_err("The review fails.");
        assert!(review.contains(reason), "{review}");
        if self.delivery == Delivery::Apply {
            let refusal = self.run(team, "apply", &[]).expect_err("It is refused.");
            return assert!(refusal.contains(reason), "{refusal}");
        }
        self.ship(&format!("{team}.yaml"), text);
        expect_after(RETRY, problem, &true, || {
            let found = Value::from(self.cluster.http(1).problems(problem)).to_string();
            found.contains(team) && found.contains(reason)
        });
    }

    #[track_caller]
    fn expect_no_drift(&self, team: &str) {
        expect_after(RETRY, "the drift", &Ok(()), || {
            self.run(team, "drift", &[self.owner()])
        });
    }

    fn channel(&self, team: &str) -> Channel {
        let address = self.cluster.node(node_of(team)).address();
        Connection::open_as(address, &Login::in_vhost(team)).channel(1)
    }

    /// Returns a team's limit, and the status of a request for its queue `spare`.
    fn state(&self, team: &str) -> (Option<u64>, u16) {
        let http = self.cluster.http(node_of(team));
        let limit = http.get(&format!("/api/policies/{team}/limit"));
        (
            limit["definition"]["max-length"].as_u64(),
            http.status(&format!("/api/queues/{team}/spare")),
        )
    }

    /// Every team has its turn. While its file is refused, the others roll out and prune.
    fn take_turns(&self) {
        for team in TEAMS {
            self.roll_out(team, &file(team, 100, &[]));
            self.channel(team)
                .put_all("jobs", (0..BACKLOG).map(|nth| nth.to_string()));
        }
        let mut limit = 100;
        for team in TEAMS {
            let good = file(team, 50, &["spare"]);
            self.roll_out(team, &good);
            let mistakes = [
                (
                    good.replace("max-length", "max-lenght"),
                    ("reload-failed", "max-lenght"),
                    &["spare"][..],
                ),
                (
                    file(team, 1, &[]),
                    ("files-await-consent", "drops 4 of 5"),
                    &[][..],
                ),
            ];
            for (text, refusal, queues) in mistakes {
                self.force(team, &text, refusal);
                limit += 1;
                for other in TEAMS.into_iter().filter(|other| *other != team) {
                    self.roll_out(other, &file(other, limit, queues));
                    let status = if queues.is_empty() { 404 } else { 200 };
                    assert_eq!(self.state(other), (Some(limit), status), "{other}");
                }
                assert_eq!(self.state(team), (Some(50), 200), "{team}");
                self.roll_out(team, &good);
            }
            self.roll_out(team, &file(team, 50, &[]));
            assert_eq!(self.state(team), (Some(50), 404), "{team}");
            for any in TEAMS {
                self.expect_no_drift(any);
                self.channel(any).expect_ready("jobs", BACKLOG);
            }
        }
        for kind in [
            "reload-failed",
            "files-await-consent",
            "files-superseded",
            "files-drift",
        ] {
            expect_after(RETRY, kind, &Vec::<Value>::new(), || {
                self.cluster.http(1).problems(kind)
            });
        }
    }
}

#[test]
fn three_teams_apply_their_sets_as_policymakers() {
    let company = Company::start(Delivery::Apply);
    company.take_turns();
    let mine = file("video", 100, &[]);
    for text in [
        file("orders", 9, &[]).replace("name: orders", "name: video"),
        mine.replace("name: video", "name: orders"),
    ] {
        company.force("video", &text, ("", "access refused"));
    }
    company.expect_no_drift("orders");
}

#[test]
fn three_teams_ship_their_sets_to_the_nodes() {
    let mut company = Company::start(Delivery::Directory);
    company.take_turns();

    // A typo of one team stops neither a restart, nor the new password of another.
    let secret = company.directory("password");
    let has_password = |company: &Company, password: &str| {
        let request = company.cluster.http(1).request("GET", "/api/whoami");
        request.as_user("shop", password).send().status == 200
    };
    write(&secret, "first");
    let users = json!([{"name": "shop", "password_file": secret, "tags": ["management"]}]);
    company.ship(
        "orders-users.yaml",
        &format!("name: orders\nusers: {users}"),
    );
    expect_soon("the first password", &true, || {
        has_password(&company, "first")
    });
    company.force(
        "video",
        "name: video\nvhots: {}",
        ("reload-failed", "vhots"),
    );
    company.restart(3);
    write(&secret, "second");
    expect_soon("the second password", &true, || {
        has_password(&company, "second")
    });
    assert_eq!(company.state("video"), (Some(50), 404));
}
