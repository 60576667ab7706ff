//! Tests of the whole back end, with static keys and tokens that are signed here.

use std::assert_matches;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use broker_core::grants::AccessRequest;
use broker_core::refusal::{Permission, ResourceKind};
use jsonwebtoken::{Algorithm, EncodingKey};
use rcgen::KeyPair;
use serde_json::{Value, json};
use settings::OAuth2ResourceServer;
use tempfile::TempDir;

use super::*;

mod published_keys;

const NOW: u64 = 2_000_000_000;
const ISSUER: &str = "https://idp.example";

/// A provider with one key, and a resource server `mq`.
struct Setup {
    pair: KeyPair,
    section: AuthOAuth2,
    _directory: TempDir,
}

fn signed(header: &Value, claims: &Value, key: &EncodingKey, algorithm: Algorithm) -> String {
    let encode = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    let message = format!("{}.{}", encode(header), encode(claims));
    let signature = jsonwebtoken::crypto::sign(message.as_bytes(), key, algorithm);
    format!("{message}.{}", signature.expect("a signature"))
}

/// Returns valid claims with these changes. Null removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims = json!({"sub": "bob", "aud": "mq", "iss": ISSUER, "exp": NOW + 60});
    let all = claims.as_object_mut().expect("an object");
    all.extend(changes.as_object().expect("an object").clone());
    all.retain(|_, value| !value.is_null());
    claims
}

impl Setup {
    fn new() -> Self {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key pair");
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("key.pem");
        std::fs::write(&file, pair.public_key_pem()).expect("a file");
        Self {
            pair,
            section: AuthOAuth2 {
                resource_server_id: Some("mq".to_owned()),
                accepted_issuers: vec![format!("{ISSUER}/")],
                signing_keys: [("k".to_owned(), file)].into(),
                ..AuthOAuth2::default()
            },
            _directory: directory,
        }
    }

    fn token_with_header(&self, header: &Value, changes: &Value) -> String {
        let key = EncodingKey::from_ec_der(&self.pair.serialize_der());
        signed(header, &claims(changes), &key, Algorithm::ES256)
    }

    fn token(&self, changes: &Value) -> String {
        self.token_with_header(&json!({"alg": "ES256", "kid": "k"}), changes)
    }

    async fn verify(&self, token: &str) -> Result<Identity, BackendError> {
        let backend = OAuth2Backend::new(&self.section).expect("valid settings");
        backend.verify(token.as_bytes(), NOW * 1000).await
    }

    async fn accepted(&self, changes: Value) -> Identity {
        let token = self.token(&changes);
        self.verify(&token).await.expect("a valid token")
    }

    async fn assert_refused(&self, token: &str, reason: &str) {
        match self.verify(token).await {
            Err(BackendError::Refused(why) | BackendError::Inapplicable(why)) => {
                assert!(why.contains(reason), "{why}");
            }
            other => panic!("expected a refusal with {reason:?}; got {other:?}"),
        }
    }
}

fn allows(identity: &Identity, request: &AccessRequest<'_>) -> bool {
    matches!(&identity.authorizer, Authorizer::Grants(grants) if grants.allows(request))
}

fn resource<'a>(permission: Permission, vhost: &'a str, name: &'a str) -> AccessRequest<'a> {
    AccessRequest::Resource {
        vhost: vhost.into(),
        kind: ResourceKind::Exchange,
        name: name.into(),
        permission,
    }
}

fn topic<'a>(permission: Permission, exchange: &'a str, key: &'a str) -> AccessRequest<'a> {
    AccessRequest::Topic {
        vhost: "/".into(),
        exchange: exchange.into(),
        routing_key: key.into(),
        permission,
    }
}

fn tags(identity: &Identity) -> String {
    identity.tags.join(" ")
}

#[tokio::test]
async fn a_claim_is_no_wildcard_in_a_binding_key() {
    let scope = "mq.read:*/events/user.{team} mq.write:*/events/user.{team} mq.read:*/events/all";
    for (team, may_bind) in [("red", true), ("#", false), ("red.*", false)] {
        let claims = json!({"scope": scope, "team": team});
        let identity = Setup::new().accepted(claims).await;
        let may = |permission, key: &str| allows(&identity, &topic(permission, "events", key));
        let key = format!("user.{team}");
        assert_eq!(may(Permission::Read, &key), may_bind, "{team}");
        assert!(may(Permission::Write, &key) && may(Permission::Read, "all"));
    }
}

#[tokio::test]
async fn scopes_become_permissions_and_tags() {
    use Permission::{Configure, Read, Write};
    let scope = "openid mq.tag:monitoring mq.tag:king other.tag:administrator mq.read:%2F/* \
                 mq.write:%2F/events/{sub}.* mq.configure:prod/u-{sub}-* mq.configure:*";
    let identity = Setup::new().accepted(json!({"scope": scope})).await;
    assert_eq!(identity.user, "bob");
    assert_eq!(tags(&identity), "monitoring");
    assert_eq!(identity.expires_at_ms, Some((NOW + 60) * 1000));
    let vhost = |name: &'static str| AccessRequest::Vhost { vhost: name.into() };
    for (request, is_allowed) in [
        (vhost("/"), true),
        (vhost("prod"), true),
        (vhost("test"), false),
        (resource(Read, "/", "any"), true),
        (resource(Read, "prod", "any"), false),
        (resource(Write, "/", "any"), false),
        (resource(Write, "/", "events"), true),
        (resource(Configure, "prod", "u-bob-1"), true),
        (resource(Configure, "prod", "u-eve-1"), false),
        (topic(Write, "events", "bob.login"), true),
        (topic(Write, "events", "eve.login"), false),
        (topic(Write, "other", "bob.login"), false),
        (topic(Read, "events", "bob.login"), false),
    ] {
        assert_eq!(allows(&identity, &request), is_allowed, "{request:?}");
    }
    let explanation = identity.explanation.join("\n");
    for ignored in ["tag:king", "\"configure:*\"", "other.tag:administrator"] {
        assert!(explanation.contains(ignored), "{explanation}");
    }
}

#[tokio::test]
async fn scopes_come_from_further_claims_and_aliases() {
    let mut setup = Setup::new();
    let paths = ["realm_access.roles", "https://corp.example/roles", "extra"];
    setup.section.additional_scopes_keys = paths.map(str::to_owned).to_vec();
    let alias = "mq.tag:management mq.tag:monitoring";
    setup.section.scope_aliases = [("Ops Team".to_owned(), alias.to_owned())].into();
    let tag = "mq.tag:policymaker";
    for (changes, expected) in [
        (json!({"scope": [tag, 7, tag]}), "policymaker"),
        (json!({"scope": [format!("x {tag}")]}), ""),
        (json!({"unlisted": tag}), ""),
        (json!({"https://corp.example/roles": tag}), "policymaker"),
        (
            json!({"realm_access": {"roles": ["Ops Team"]}}),
            "management monitoring",
        ),
        (
            json!({"extra": {"mq": ["tag:policymaker"], "other": "tag:administrator"}}),
            "policymaker",
        ),
        (
            json!({"authorization": {"permissions": [{"scopes": [tag]}, {}]}}),
            "policymaker",
        ),
    ] {
        let identity = setup.accepted(changes.clone()).await;
        assert_eq!(tags(&identity), expected, "{changes}");
    }
}

#[tokio::test]
async fn the_user_name_is_the_first_string_among_the_claims() {
    let mut setup = Setup::new();
    setup.section.preferred_username_claims = vec!["email".to_owned()];
    for (changes, user) in [
        (json!({"email": "b@corp"}), "b@corp"),
        (json!({"email": 7}), "bob"),
        (json!({"sub": "", "client_id": "app"}), "app"),
        (json!({"sub": null}), "unknown"),
    ] {
        assert_eq!(setup.accepted(changes).await.user, user);
    }
}

#[tokio::test]
async fn wrong_claims_are_refused() {
    let setup = Setup::new();
    let many: Vec<String> = (0..2049).map(|n| format!("mq.read:*/{n}")).collect();
    for (changes, reason) in [
        (json!({"aud": "other"}), "audience"),
        (json!({"aud": ["other mq"]}), "audience"),
        (json!({"aud": null}), "audience"),
        (json!({"iss": "https://idp.example.org"}), "issuer"),
        (json!({"iss": null}), "no issuer"),
        (json!({"nbf": NOW + 11}), "not valid for another 11 s"),
        (json!({"nbf": "now"}), "not a number"),
        (json!({"exp": "never"}), "not a number"),
        (json!({"exp": null}), "no `exp`"),
        (json!({"sub": "x".repeat(256)}), "longer than 255"),
        (json!({"scope": many}), "the limit is 2048"),
        (json!({"pad": "x".repeat(50_000)}), "larger than the limit"),
    ] {
        setup.assert_refused(&setup.token(&changes), reason).await;
    }
    for expiry in [json!(NOW), json!(-1)] {
        let expired = setup.verify(&setup.token(&json!({"exp": expiry}))).await;
        assert_matches!(expired, Err(BackendError::Expired(_)));
    }
    for changes in [
        json!({"aud": "other mq"}),
        json!({"aud": ["other", "mq"]}),
        json!({"nbf": NOW + 10}),
    ] {
        assert_eq!(setup.accepted(changes).await.user, "bob");
    }
}

#[tokio::test]
async fn only_the_providers_signature_is_accepted() {
    let mut setup = Setup::new();
    let unchanged = json!({});
    let good = setup.token(&unchanged);
    let (message, signature) = good.rsplit_once('.').expect("three parts");
    let other = setup.token(&json!({"sub": "root"}));
    let (other_message, _) = other.rsplit_once('.').expect("three parts");
    let headed = |header: Value| setup.token_with_header(&header, &unchanged);
    let public_as_secret = |secret: &[u8]| {
        let key = EncodingKey::from_secret(secret).expect("a secret");
        let header = json!({"alg": "HS256", "kid": "k"});
        signed(&header, &claims(&unchanged), &key, Algorithm::HS256)
    };
    for (token, reason) in [
        (format!("{other_message}.{signature}"), "does not match"),
        (format!("{message}."), "does not match"),
        (Setup::new().token(&unchanged), "does not match"),
        (headed(json!({"alg": "none"})), "\"none\" is not accepted"),
        (headed(json!({"alg": "ES256", "kid": "x"})), "is unknown"),
        (headed(json!({"alg": "ES256", "crit": ["x"]})), "critical"),
        (
            public_as_secret(setup.pair.public_key_pem().as_bytes()),
            "cannot be used",
        ),
        (
            public_as_secret(setup.pair.public_key_raw()),
            "cannot be used",
        ),
        ("a.pass.word".to_owned(), "not a JSON Web Token"),
        (String::new(), "not a JSON Web Token"),
    ] {
        setup.assert_refused(&token, reason).await;
    }
    setup.section.algorithms = vec!["RS256".to_owned()];
    setup.assert_refused(&good, "auth_oauth2.algorithms").await;
}

#[tokio::test]
async fn a_token_without_a_key_id_gets_the_default_or_only_key() {
    let (mut setup, second) = (Setup::new(), Setup::new());
    let token = setup.token_with_header(&json!({"alg": "ES256"}), &json!({}));
    assert!(setup.verify(&token).await.is_ok());
    let file = second.section.signing_keys["k"].clone();
    setup.section.signing_keys.insert("a".to_owned(), file);
    setup.assert_refused(&token, "default_key").await;
    setup.section.default_key = Some("k".to_owned());
    assert!(setup.verify(&token).await.is_ok());
}

#[tokio::test]
async fn a_resource_server_decides_whether_its_tokens_must_expire() {
    for is_required in [true, false] {
        let mut setup = Setup::new();
        setup.section.require_exp = is_required;
        let server = OAuth2ResourceServer {
            require_exp: Some(!is_required),
            ..OAuth2ResourceServer::default()
        };
        setup.section.resource_servers = [("dev".to_owned(), server)].into();
        for (audience, is_accepted) in [("mq", !is_required), ("dev", is_required)] {
            let token = setup.token(&json!({"aud": audience, "exp": null}));
            assert_eq!(
                setup.verify(&token).await.is_ok(),
                is_accepted,
                "{audience}"
            );
        }
    }
}

#[tokio::test]
async fn each_resource_server_trusts_only_its_own_provider() {
    let (mut first, second) = (Setup::new(), Setup::new());
    let (_, provider) = second.section.provider_of(&OAuth2ResourceServer::default());
    let server = OAuth2ResourceServer {
        provider: Some("dev".to_owned()),
        verify_aud: Some(false),
        ..OAuth2ResourceServer::default()
    };
    first.section.providers = [("dev".to_owned(), provider)].into();
    first.section.resource_servers = [("dev".to_owned(), server)].into();
    for (signer, audience, is_accepted) in [
        (&first, "mq", true),
        (&second, "dev", true),
        (&second, "unlisted", true),
        (&second, "mq", false),
        (&first, "unlisted", false),
        (&first, "mq dev", false),
    ] {
        let token = signer.token(&json!({"aud": audience}));
        let verified = first.verify(&token).await;
        assert_eq!(verified.is_ok(), is_accepted, "{audience}");
    }
}
