//! Who reads a link's passwords after edits, imports and changes of users.

use std::assert_matches;

use serde_json::{Value, json};

use crate::definitions::{Definitions, ExporterInfo};
use crate::metadata::{Metadata, MetadataChange, Parameter, ParameterAuthor};
use crate::names::{UserName, VhostName};
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};
use crate::secrets::LinkEditor;

const STORED: &str = "amqp://u:pw@h";
const SHOWN: &str = "amqp://u:********@h";

fn value(json: Value) -> PolicyValue {
    serde_json::from_value(json).unwrap()
}

fn user(name: &str) -> LinkEditor {
    LinkEditor {
        author: ParameterAuthor::User(UserName::new(name)),
        is_administrator: false,
        has_namesakes: false,
    }
}

fn import(metadata: &mut Metadata, definitions: Value) -> Result<()> {
    let definitions: Definitions = serde_json::from_value(definitions).unwrap();
    for change in definitions.changes(metadata)? {
        metadata.apply(&change)?;
    }
    Ok(())
}

fn definitions(uri: &str, author: Value) -> Value {
    json!({
        "vhosts": [{"name": "v"}],
        "users": [{"name": "ann"}, {"name": "bob"}],
        "parameters": [{"vhost": "v", "component": "shovel", "name": "s",
            "value": {"src-uri": uri}, "sluicemq_author": author}],
    })
}

fn with_link(mut metadata: Metadata, author: Value) -> Metadata {
    import(&mut metadata, definitions(STORED, author)).unwrap();
    metadata
}

fn with_link_of_ann() -> Metadata {
    with_link(Metadata::with_all_features(), json!({"user": "ann"}))
}

fn link(metadata: &Metadata) -> &Parameter {
    let found = metadata.parameter("shovel", &VhostName::new("v"), "s");
    found.unwrap()
}

fn reads(editor: &LinkEditor, metadata: &Metadata) -> bool {
    editor.view(link(metadata)) == link(metadata).value
}

fn set(editor: &LinkEditor, metadata: &mut Metadata, uri: &str) -> Result<()> {
    let keys = value(json!({"src-uri": uri}));
    let change = editor.set(metadata, "shovel", &VhostName::new("v"), "s", keys)?;
    metadata.apply(&change).map(drop)
}

#[test]
fn only_administrators_and_the_author_read_a_password() {
    let administrator = LinkEditor {
        is_administrator: true,
        ..user("root")
    };
    let external = LinkEditor {
        author: ParameterAuthor::External(UserName::new("ann")),
        ..user("ann")
    };
    let namesake = LinkEditor {
        has_namesakes: true,
        ..external.clone()
    };
    let editors = [administrator, user("ann"), external, user("bob"), namesake];
    for (author, expected) in [
        (json!({"user": "ann"}), [true, true, false, false, false]),
        (
            json!({"external": "ann"}),
            [true, false, true, false, false],
        ),
        (json!("unknown"), [true, false, false, false, false]),
        (Value::Null, [true, false, false, false, false]),
    ] {
        let metadata = with_link(Metadata::default(), author);
        assert_eq!(
            editors.each_ref().map(|own| reads(own, &metadata)),
            expected
        );
    }
}

#[test]
fn a_kept_password_stays_hidden_until_it_is_typed() {
    let (mut metadata, bob) = (with_link_of_ann(), user("bob"));
    for _ in 0..2 {
        set(&bob, &mut metadata, SHOWN).unwrap();
        assert_eq!(link(&metadata).value, value(json!({"src-uri": STORED})));
        assert!(!reads(&bob, &metadata) && !reads(&user("ann"), &metadata));
    }
    let exporter = ExporterInfo {
        rabbitmq_version: "4.3.6".into(),
        product_name: "P".into(),
        product_version: "0".into(),
        cluster_name: "c".into(),
    };
    let exported = json!(Definitions::of_cluster(&metadata, &exporter));
    let mut copy = Metadata::with_all_features();
    import(&mut copy, exported).unwrap();
    assert!(!reads(&bob, &copy));
    import(&mut copy, definitions(STORED, Value::Null)).unwrap();
    assert!(!reads(&bob, &copy));

    set(&bob, &mut metadata, "amqp://u:own@h").unwrap();
    assert!(reads(&bob, &metadata));
}

#[test]
fn an_import_keeps_a_password_without_showing_it_to_a_new_author() {
    let mut metadata = with_link_of_ann();
    let elsewhere = definitions("amqp://u:********@g", Value::Null);
    let refused = import(&mut metadata, elsewhere);
    assert_matches!(refused, Err(Refusal::PasswordPlaceholder { .. }));
    import(&mut metadata, definitions(SHOWN, Value::Null)).unwrap();
    assert!(reads(&user("ann"), &metadata));
    import(&mut metadata, definitions(SHOWN, json!({"user": "bob"}))).unwrap();
    assert_eq!(link(&metadata).value, value(json!({"src-uri": STORED})));
    assert!(!reads(&user("bob"), &metadata));
}

#[test]
fn a_new_user_with_the_name_of_the_author_reads_nothing() {
    let mut metadata = with_link_of_ann();
    let ann = json!({"users": [{"name": "ann", "tags": "policymaker"}]});
    import(&mut metadata, ann.clone()).unwrap();
    assert!(reads(&user("ann"), &metadata));
    let deletion = MetadataChange::DeleteUser {
        user: UserName::new("ann"),
    };
    metadata.apply(&deletion).unwrap();
    import(&mut metadata, ann).unwrap();
    assert!(!reads(&user("ann"), &metadata));
}

#[test]
fn during_an_upgrade_only_a_reader_can_keep_a_password() {
    let mut metadata = with_link(Metadata::default(), json!({"user": "ann"}));
    let refused = set(&user("bob"), &mut metadata, SHOWN);
    assert_matches!(refused, Err(Refusal::UpgradeUnfinished { .. }));
    set(&user("ann"), &mut metadata, SHOWN).unwrap();
    assert!(reads(&user("ann"), &metadata));
}
