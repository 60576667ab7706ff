//! The authors of links in exports and imports.

use serde_json::{Value as Json, json};

use super::{export, report_of};
use crate::metadata::{Metadata, ParameterAuthor};
use crate::names::{UserName, VhostName};

/// Returns definitions with the policymaker `p` and a shovel, which `p` is the author of.
fn definitions() -> Json {
    json!({
        "vhosts": [{"name": "v"}],
        "users": [{"name": "p", "tags": "policymaker"}],
        "permissions": [{"user": "p", "vhost": "v", "configure": "", "write": "", "read": ""}],
        "parameters": [{"vhost": "v", "component": "shovel", "name": "s", "value": {"k": 1},
                        "sluicemq_author": {"user": "p"}}],
    })
}

fn with_author(author: Json) -> Json {
    let mut definitions = definitions();
    definitions["parameters"][0]["sluicemq_author"] = author;
    definitions
}

/// Imports, and returns the shovel's author with the numbers of changed objects and of warnings.
fn import(metadata: &mut Metadata, definitions: Json) -> (ParameterAuthor, usize, usize) {
    let report = report_of(metadata, definitions);
    let stored = metadata.parameter("shovel", &VhostName::new("v"), "s");
    let author = stored.unwrap().author.clone();
    (author, report.changed.len(), report.warnings.len())
}

fn user(name: &str) -> ParameterAuthor {
    ParameterAuthor::User(UserName::new(name))
}

#[test]
fn an_export_carries_the_author_into_the_same_and_into_a_new_broker() {
    let mut metadata = Metadata::default();
    import(&mut metadata, definitions());
    let exported = export(&metadata);
    assert_eq!(import(&mut metadata, exported.clone()), (user("p"), 0, 0));
    assert_eq!(
        import(&mut Metadata::default(), exported),
        (user("p"), 0, 0)
    );
}

#[test]
fn without_an_author_an_equal_link_keeps_its_own_and_a_changed_one_is_warned_about() {
    let mut metadata = Metadata::default();
    import(&mut metadata, definitions());
    let mut anonymous = with_author(Json::Null);
    assert_eq!(import(&mut metadata, anonymous.clone()), (user("p"), 0, 0));
    anonymous["parameters"][0]["value"]["k"] = json!(2);
    assert_eq!(
        import(&mut metadata, anonymous),
        (ParameterAuthor::Operator, 1, 1)
    );
}

#[test]
fn another_author_is_a_change_and_one_without_permissions_is_warned_about() {
    let mut metadata = Metadata::default();
    import(&mut metadata, definitions());
    let other = with_author(json!({"user": "gone"}));
    assert_eq!(import(&mut metadata, other), (user("gone"), 1, 1));
}

#[test]
fn tuning_keeps_the_author_and_every_other_author_is_warned_about() {
    let mut metadata = Metadata::default();
    import(&mut metadata, definitions());
    let mut tuned = with_author(Json::Null);
    tuned["parameters"][0]["value"]["reconnect-delay"] = json!(2);
    assert_eq!(import(&mut metadata, tuned), (user("p"), 1, 0));
    let taken = import(&mut metadata, with_author(json!("operator")));
    assert_eq!(taken, (ParameterAuthor::Operator, 1, 1));
    assert_eq!(import(&mut metadata, definitions()), (user("p"), 1, 1));
}

#[test]
fn a_new_link_from_an_export_of_0_2_0_is_warned_about() {
    let mut old = with_author(Json::Null);
    old["product_version"] = json!("0.1.0");
    assert_eq!(
        import(&mut Metadata::default(), old),
        (ParameterAuthor::Operator, 0, 1)
    );
}

#[test]
fn definitions_cannot_name_the_configuration_as_an_author() {
    let (author, ..) = import(&mut Metadata::default(), with_author(json!({"file": 1})));
    assert_eq!(author, ParameterAuthor::Operator);
}
