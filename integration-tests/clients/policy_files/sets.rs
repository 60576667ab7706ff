//! Several sets of policy files in one broker.

use super::*;

const IN_FORCE: &str = "sluicemq_policy_files_in_force";

fn set(name: &str, queues: &[&str]) -> String {
    let queues = Vec::from_iter(queues.iter().map(|queue| json!({"name": queue})));
    json!({"name": name, "prune": true, "vhosts": {"/": {"queues": queues}}}).to_string()
}

#[test]
fn a_queue_that_moves_between_the_brokers_sets_keeps_its_messages() {
    let fixture = Fixture::reading(&[("a.yaml", &set("a", &["q"])), ("b.yaml", &set("b", &[]))]);
    expect_soon("the queue", &true, || fixture.has_queue("q"));
    fixture.fill("q", 3);
    for [from, to] in [["a", "b"], ["b", "a"]] {
        fixture.write(&format!("{to}.yaml"), &set(to, &["q"]));
        let error = format!("already defined by the broker's set '{from}'");
        fixture.expect_problem("reload-failed", &error);
        let (_, check) = fixture.sluicectl(65, "policy check .");
        assert!(check.contains("also defined by another set"), "{check}");
        fixture.write(&format!("{from}.yaml"), &set(from, &[]));
        expect_soon("the files", &1, || fixture.broker.metric(IN_FORCE));
        fixture.expect_problem("reload-failed", "");
        fixture.sluicectl(0, "policy drift .");
        assert_eq!(fixture.broker.channel().ready("q"), 3);
    }
    fixture.broker.channel().purge("q");
    fixture.write("a.yaml", &set("a", &[]));
    expect_soon("the pruned queue", &false, || fixture.has_queue("q"));
}

#[test]
fn a_file_that_has_lost_its_name_stops_only_its_own_set_also_at_a_start() {
    let files = [
        set("a", &["first"]),
        set("a", &["second"]),
        set("b", &["old"]),
    ];
    let mut fixture = Fixture::reading(&[
        ("a.yaml", &files[0]),
        ("more.yaml", &files[1]),
        ("b.yaml", &files[2]),
    ]);
    expect_soon("the queues", &[true; 2], || {
        ["second", "old"].map(|name| fixture.has_queue(name))
    });
    fixture.broker.terminate();
    fixture.write("more.yaml", "nmae: a");
    fixture.write("b.yaml", &set("b", &["new"]));
    fixture.broker.restart();
    fixture.expect_problem("reload-failed", "set 'a'");
    let present = ["first", "second", "old", "new"].map(|name| fixture.has_queue(name));
    assert_eq!(present, [true, true, false, true]);
}

#[test]
fn the_edit_of_one_set_does_not_undo_what_was_changed_by_hand_in_another() {
    let fixture = Fixture::reading(&[("a.yaml", &set("a", &["q"])), ("b.yaml", &set("b", &[]))]);
    expect_soon("the queue", &true, || fixture.has_queue("q"));
    fixture.broker.channel().delete("q");
    fixture.write("b.yaml", &set("b", &["new"]));
    expect_soon("the new queue", &true, || fixture.has_queue("new"));
    fixture.expect_problem("files-drift", "set 'a'");
    assert!(!fixture.has_queue("q"));
}

#[test]
fn apply_goes_on_after_a_set_with_an_error_and_prunes_nothing_that_moves() {
    let fixture = Fixture::start(&set("a", &["q"]), false);
    fixture.write("b.yaml", "name: b\nvhosts: [");
    let (_, errors) = fixture.sluicectl(65, "policy apply .");
    assert!(errors.contains("1 of 2 sets failed"), "{errors}");
    fixture.fill("q", 1);
    fixture.write("p.yaml", &set("a", &[]));
    fixture.write("b.yaml", &set("b", &["q"]));
    fixture.sluicectl(0, "policy apply . --accept-loss");
    fixture.sluicectl(0, "policy drift .");
    assert_eq!(fixture.broker.channel().ready("q"), 1);
}

#[test]
fn a_file_without_a_name_needs_consent_to_prune_the_users_of_another() {
    let team = |name: &str| {
        let user = json!({"name": name, "password_file": "secret", "tags": ["management"]});
        json!({"prune": true, "users": [user], "vhosts": {name: {}}}).to_string()
    };
    let fixture = Fixture::start(&team("orders"), false);
    fixture.sluicectl(0, "policy apply p.yaml");
    fixture.write("email.yaml", &team("email"));
    let (plan, _) = fixture.sluicectl(65, "policy plan email.yaml --fail-on-loss");
    assert!(
        plan.contains("LOSS: user") && plan.contains("p.yaml"),
        "{plan}"
    );
    fixture.sluicectl(65, "policy apply email.yaml");
    assert!(fixture.can_log_in("orders", "first"));
    fixture.sluicectl(0, "policy apply email.yaml --accept-loss");
    assert!(!fixture.can_log_in("orders", "first"));
}

#[test]
fn a_removed_administrator_who_existed_before_the_file_is_reported() {
    let fixture = Fixture::start(
        "prune: true\nusers: [{name: former, tags: [administrator]}]",
        false,
    );
    let former = json!({"password": "secret", "tags": "administrator"});
    fixture.broker.http().put("/api/users/former", &former);
    fixture.sluicectl(0, "policy apply p.yaml");
    fixture.write("p.yaml", "prune: true\nusers: []");
    for (code, command) in [(0, "apply"), (65, "drift")] {
        let (out, _) = fixture.sluicectl(code, &format!("policy {command} p.yaml"));
        assert!(
            out.contains("! user former") && out.contains("existed before"),
            "{out}"
        );
    }
    fixture.broker.http().remove_user("former");
    fixture.sluicectl(0, "policy drift p.yaml");
}
