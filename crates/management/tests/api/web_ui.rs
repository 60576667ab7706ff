//! The web UI: every file of its directory is served, under a strict content security policy.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::TestServer;

/// Returns the files below a directory.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a readable directory") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

#[tokio::test]
async fn the_front_page_allows_only_its_own_files() {
    let server = TestServer::start().await;
    let page = server.nobody().get("/").await.expect_status(200);
    assert_eq!(
        page.header("content-type"),
        Some("text/html; charset=utf-8")
    );
    assert_eq!(page.header("x-content-type-options"), Some("nosniff"));
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(policy.starts_with("default-src 'none'; "), "{policy}");
    assert!(policy.contains("require-trusted-types-for"), "{policy}");
    for directive in policy.split("; ") {
        let (_, value) = directive.split_once(' ').expect("a name and a value");
        assert!(
            ["'none'", "'self'", "'script'"].contains(&value),
            "{directive}"
        );
    }
}

#[tokio::test]
async fn every_file_of_the_ui_is_embedded() {
    let server = TestServer::start().await;
    let nobody = server.nobody();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("ui");
    let mut served = 0;
    for path in files_below(&directory) {
        let name = path.strip_prefix(&directory).expect("a file of the UI");
        let name = name.to_str().expect("a UTF-8 name");
        // Type declarations are only for the type checker, and hidden files belong to other tools.
        if name.ends_with(".d.ts") || name.starts_with('.') || name.contains("/.") {
            continue;
        }
        let file = nobody.get(&format!("/{name}")).await;
        let text = std::fs::read_to_string(&path).expect("a text file");
        let is_served = file.status == 200 && file.text == text;
        assert!(is_served, "add {name} to routes/web_ui.rs");
        served += 1;
    }
    assert!(served > 10, "{served}");
}

#[tokio::test]
async fn whoami_says_which_buttons_would_be_refused() {
    let server = TestServer::start().await;
    let user = server.add_user("ann", "management").await;
    let patterns = json!({"configure": "^$", "write": r"^amq\.default$", "read": "^orders"});
    let admin = server.admin();
    admin.update("/api/permissions/%2F/ann", patterns).await;
    for (object, expected) in [
        ("", json!(["write", "read"])),
        ("&vhost=%2F&queue=orders.new", json!(["read"])),
        ("&vhost=%2F&queue=bills", json!([])),
        ("&vhost=%2F&exchange=amq.default", json!(["write"])),
        ("&vhost=missing&queue=orders", json!([])),
    ] {
        let path = format!("/api/whoami?permissions=true{object}");
        let found = user.get_json(&path).await;
        assert_eq!(found["permissions"], expected, "{object}");
    }
    let plain = user.get_json("/api/whoami").await;
    assert!(plain.get("permissions").is_none(), "{plain}");
    user.expect_get(400, "/api/whoami?permissions=true&queue=orders")
        .await;
}
