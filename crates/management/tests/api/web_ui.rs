//! The web interface: every file that a page asks for is served, and nothing from elsewhere.

use crate::support::Stage;

/// What stands in quotes behind `before`.
fn quoted<'a>(text: &'a str, before: &str, quote: char) -> Vec<&'a str> {
    let after = text.split(before).skip(1);
    after.filter_map(|rest| rest.split(quote).next()).collect()
}

#[tokio::test]
async fn the_front_page_is_served_with_all_that_it_asks_for() {
    let stage = Stage::set().await;
    let nobody = stage.nobody();
    let page = nobody.get("/").await.expect_status(200);
    assert_eq!(
        page.header("content-type"),
        Some("text/html; charset=utf-8")
    );
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(policy.starts_with("default-src 'self'"), "{policy}");
    let mut wanted: Vec<String> = quoted(&page.text, "src=\"", '"')
        .into_iter()
        .chain(quoted(&page.text, "<link rel=\"icon\" href=\"", '"'))
        .chain(quoted(&page.text, "<link rel=\"stylesheet\" href=\"", '"'))
        .map(str::to_owned)
        .collect();
    let mut seen = Vec::new();
    while let Some(name) = wanted.pop() {
        if !seen.contains(&name) {
            let file = nobody.get(&format!("/{name}")).await.expect_status(200);
            wanted.extend(
                quoted(&file.text, "from './", '\'')
                    .into_iter()
                    .map(str::to_owned),
            );
            seen.push(name);
        }
    }
    assert!(seen.len() > 10, "{seen:?}");
}
