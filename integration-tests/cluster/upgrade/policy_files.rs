//! Policy files of version 2, which all nodes read, and which change at each step of the upgrade.

use std::fs;

use integration_tests::expect_after;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Node, RECOVERY};

/// The files of each revision have one queue, which the next revision prunes.
pub(super) struct PolicyFiles {
    directory: TempDir,
    revision: u64,
}

impl PolicyFiles {
    /// Creates their directory, which is empty until the first revision.
    pub(super) fn new() -> PolicyFiles {
        PolicyFiles {
            directory: tempfile::tempdir().expect("A temporary directory."),
            revision: 0,
        }
    }

    pub(super) fn setting(&self) -> String {
        format!("policies.path={}", self.directory.path().display())
    }

    fn queue(&self) -> String {
        format!("revision-{}", self.revision)
    }

    pub(super) fn revise(&mut self) {
        self.revision += 1;
        let policy = json!({
            "name": "revision",
            "pattern": "^revision-",
            "definition": {"max-length": self.revision},
        });
        let queue = json!({"name": self.queue(), "type": "quorum"});
        let vhost = json!({"queues": [queue], "policies": [policy]});
        let text = json!({"version": 2, "prune": true, "vhosts": {"files": vhost}}).to_string();
        let [written, path] = ["written", "all.yaml"].map(|name| self.directory.path().join(name));
        fs::write(&written, text).expect("A temporary file can be written.");
        fs::rename(written, path).expect("A file can be renamed in its folder.");
    }

    /// Waits until the last revision is in effect, and no node takes its files for other ones.
    pub(super) fn check(&self, node: Node<'_>) {
        let http = node.http();
        let expected = vec![json!([self.queue(), self.revision])];
        expect_after(RECOVERY, "the queues of the files", &expected, || {
            let queues = http.get("/api/queues");
            let queues = queues.as_array().expect("A list.").iter();
            let of_files = queues.filter(|queue| queue["vhost"] == "files");
            Vec::from_iter(of_files.map(|queue| {
                let limit = &queue["effective_policy_definition"]["max-length"];
                json!([queue["name"], limit])
            }))
        });
        for kind in ["files-superseded", "files-drift", "reload-failed"] {
            expect_after(RECOVERY, kind, &Vec::<Value>::new(), || http.problems(kind));
        }
    }
}
