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
        is_valid: |_, _| true,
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

/// Returns metadata with a shovel of the operator.
fn with_shovel(keys: &Value) -> Metadata {
    let mut metadata = Metadata::with_all_features();
    let mut all = definitions(STORED, Value::Null);
    all["parameters"][0]["value"] = keys.clone();
    import(&mut metadata, all).unwrap();
    metadata
}

/// Lets `editor` change keys of what it sees. Returns whether it is then the author.
fn edit(editor: &LinkEditor, metadata: &mut Metadata, changes: &Value) -> Result<bool> {
    let mut keys = json!(editor.view(link(metadata)));
    let entries = keys.as_object_mut().unwrap();
    entries.extend(changes.as_object().unwrap().clone());
    entries.retain(|_, own| !own.is_null());
    let change = editor.set(metadata, "shovel", &VhostName::new("v"), "s", value(keys))?;
    metadata.apply(&change)?;
    Ok(link(metadata).author == editor.author)
}

#[test]
fn a_hidden_password_serves_only_what_it_served_before() {
    let shovel = |source: &str, destination: &str| json!({"src-uri": source, "src-queue": "a", "dest-uri": destination, "dest-queue": "b"});
    let (inbound, outbound) = (shovel(STORED, "amqp:///v"), shovel("amqp://", STORED));
    let (passing, foreign) = (shovel(STORED, STORED), shovel(STORED, "amqp:///w"));
    let unfixed = json!({"src-uri": "amqp://", "src-queue": "a", "dest-uri": STORED});
    let upstream = json!({"uri": STORED, "exchange": "x"});
    let (refused, keeps_author, takes_over) = (None, Some(false), Some(true));
    #[rustfmt::skip]
    let rows = [
        (&passing, json!({}), keeps_author),
        (&passing, json!({"reconnect-delay": 1, "src-prefetch-count": 1}), keeps_author),
        (&passing, json!({"src-uri": [format!("{SHOWN}?heartbeat=5")]}), keeps_author),
        (&upstream, json!({"max-hops": 2}), keeps_author),
        (&inbound, json!({"src-queue": "c"}), refused),
        (&inbound, json!({"src-queue": null, "src-exchange": "a"}), refused),
        (&inbound, json!({"src-queue-args": {"x-dead-letter-exchange": "x"}}), refused),
        (&inbound, json!({"src-consumer-args": {"x-stream-offset": "first"}}), refused),
        (&outbound, json!({"dest-queue": "c"}), refused),
        (&outbound, json!({"publish-properties": {"headers": {"CC": ["c"]}}}), refused),
        (&upstream, json!({"exchange": null}), refused),
        (&upstream, json!({"queue": "c"}), refused),
        // The other end.
        (&inbound, json!({"dest-queue": "c"}), takes_over),
        (&outbound, json!({"src-queue": "c"}), takes_over),
        (&unfixed, json!({"src-queue": "c"}), refused),
        (&foreign, json!({"dest-uri": "amqp://"}), refused),
        (&passing, json!({"dest-uri": "amqp://"}), refused),
        (&passing, json!({"dest-uri": [SHOWN, "amqp://g"]}), refused),
        (&passing, json!({"src-uri": "amqp://"}), refused),
        // A right and a wrong guess have the same answer.
        (&passing, json!({"dest-uri": STORED}), takes_over),
        (&passing, json!({"dest-uri": "amqp://u:guess@h"}), takes_over),
        (&inbound, json!({"src-uri": STORED, "src-queue": "c"}), takes_over),
    ];
    for (stored, changes, expected) in rows {
        let found = edit(&user("bob"), &mut with_shovel(stored), &changes);
        assert_eq!(found.ok(), expected, "{stored} with {changes}");
    }
}

#[test]
fn tuning_keeps_an_author_that_can_still_run_the_link() {
    let administrator = LinkEditor {
        is_administrator: true,
        ..user("root")
    };
    let refusing = LinkEditor {
        is_valid: |_, _| false,
        ..administrator.clone()
    };
    let permitted = json!({"permissions": [
        {"user": "ann", "vhost": "v", "configure": "", "write": "", "read": ""},
    ]});
    let tuning = json!({"reconnect-delay": 1});
    for (editor, is_permitted, changes, takes_over) in [
        (&administrator, true, tuning.clone(), false),
        (&administrator, true, json!({"src-uri": SHOWN}), false),
        (&administrator, false, tuning.clone(), true),
        (&refusing, true, tuning, true),
        (
            &administrator,
            true,
            json!({"src-uri": SHOWN, "src-queue": "c"}),
            true,
        ),
        (
            &administrator,
            true,
            json!({"src-uri": "amqp://u:new@h"}),
            true,
        ),
    ] {
        let mut metadata = with_link_of_ann();
        if is_permitted {
            import(&mut metadata, permitted.clone()).unwrap();
        }
        let found = edit(editor, &mut metadata, &changes).unwrap();
        assert_eq!(found, takes_over, "{changes}");
        assert_eq!(reads(&user("ann"), &metadata), !takes_over, "{changes}");
    }
}
