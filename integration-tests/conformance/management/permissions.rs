//! Permissions over HTTP.

use integration_tests::conformance_in_vhost;
use serde_json::json;

use super::{all, expect_bad, expect_missing};

#[test]
fn permissions_can_be_set_read_and_deleted() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let rights = json!({"configure": "^a", "write": "", "read": ".*"});
        assert_eq!(vhost.put("permissions", &user, &rights).status, 204);
        let wanted = json!({"user": user, "vhost": vhost.name, "configure": "^a", "write": "",
            "read": ".*"});
        assert_eq!(vhost.get("permissions", &user), wanted);
        let of_user = vhost.http.get(&format!("/api/users/{user}/permissions"));
        assert_eq!(of_user, json!([wanted]));
        assert_eq!(vhost.delete("permissions", &user).status, 204);
        expect_missing(&vhost.request("GET", "permissions", &user).send());
        expect_missing(&vhost.delete("permissions", &user));
    });
}

#[test]
fn all_three_patterns_are_required() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("permissions", &vhost.user(""), &json!({"configure": ""}));
        expect_bad(&answer, "[{key_missing,write},{key_missing,read}]");
    });
}

#[test]
fn an_invalid_pattern_is_refused() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let before = vhost.get("permissions", &user);
        let rights = json!({"configure": "(", "write": "", "read": ""});
        let answer = vhost.put("permissions", &user, &rights);
        answer.expect_error(400, "bad_request");
        assert_eq!(vhost.get("permissions", &user), before);
    });
}

#[test]
fn permissions_for_a_missing_user_or_vhost_are_refused() {
    conformance_in_vhost(|vhost| {
        let rights = json!({"configure": "", "write": "", "read": ""});
        let nobody = vhost.put("permissions", "nobody.at.all", &rights);
        let path = format!("/api/permissions/nowhere/{}", vhost.user(""));
        let nowhere = vhost.http.send("PUT", &path, Some(&rights));
        for answer in [nobody, nowhere] {
            expect_bad(&answer, "vhost_or_user_not_found");
        }
    });
}

#[test]
fn creating_a_vhost_grants_access_to_it() {
    conformance_in_vhost(|vhost| {
        let wanted = json!([{"user": "guest", "vhost": vhost.name, "configure": ".*",
            "write": ".*", "read": ".*"}]);
        assert_eq!(vhost.get("vhosts", "permissions"), wanted);
        vhost.user("");
        assert_eq!(all(&vhost.get("vhosts", "permissions"), "user").len(), 2);
    });
}
