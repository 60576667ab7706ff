//! Tests with keys that a provider on loopback publishes.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use parking_lot::Mutex;
use settings::TimeSpan;

use super::*;
use crate::backend::mock_http;

/// A back end whose provider publishes a set that the test can replace.
struct Publisher {
    keys: Arc<Mutex<Value>>,
    backend: OAuth2Backend,
}

impl Publisher {
    async fn start(keys: Value) -> Self {
        let keys = Arc::new(Mutex::new(keys));
        let served = keys.clone();
        let address = mock_http::serve(move |_| {
            let keys = served.lock().clone();
            (200, json!({"keys": keys}).to_string())
        })
        .await;
        let section = AuthOAuth2 {
            resource_server_id: Some("mq".to_owned()),
            jwks_uri: Some(format!("http://{address}/keys")),
            timeout: TimeSpan::seconds(60),
            key_fetch_interval: TimeSpan::ms(0),
            key_refresh_interval: TimeSpan::ms(0),
            ..AuthOAuth2::default()
        };
        let backend = OAuth2Backend::new(&section).expect("valid settings");
        Self { keys, backend }
    }

    /// Returns why the token is refused, or an empty text if it is accepted.
    async fn refusal(&self, token: &str) -> String {
        match self.backend.verify(token.as_bytes(), NOW * 1000).await {
            Ok(_) => String::new(),
            Err(BackendError::Refused(why)) => why,
            Err(other) => panic!("expected a refusal; got {other:?}"),
        }
    }
}

fn changed(jwk: &Value, changes: &Value) -> Value {
    let mut members = jwk.as_object().expect("an object").clone();
    members.extend(changes.as_object().expect("an object").clone());
    Value::Object(members)
}

/// Returns a new RSA key as a standard JSON Web Key, its modulus, and a token that it has signed.
fn rsa() -> (Value, Vec<u8>, String) {
    let pair = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("a key pair");
    // With 2,048 bits, these are the offsets of the modulus in PKCS #1, and of that in PKCS #8.
    let modulus = pair.public_key_raw()[9..265].to_vec();
    let key = EncodingKey::from_rsa_der(&pair.serialize_der()[26..]);
    let header = json!({"alg": "RS256", "kid": "k"});
    let token = signed(&header, &claims(&json!({})), &key, Algorithm::RS256);
    let n = BASE64_URL_SAFE_NO_PAD.encode(&modulus);
    let jwk = json!({"kty": "RSA", "kid": "k", "n": n, "e": "AQAB"});
    (jwk, modulus, token)
}

fn with_sign_byte(number: &[u8]) -> String {
    let mut bytes = vec![0_u8];
    bytes.extend_from_slice(number);
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

#[tokio::test]
async fn rsa_keys_are_accepted_as_providers_write_them() {
    let (jwk, modulus, token) = rsa();
    for changes in [
        json!({"alg": "RS256", "use": "sig", "key_ops": ["verify"]}),
        json!({"n": with_sign_byte(&modulus), "e": "AAEAAQ"}),
        json!({"n": BASE64_URL_SAFE.encode(&modulus)}),
        json!({"n": BASE64_STANDARD.encode(&modulus)}),
        json!({"alg": "SHA256withRSA"}),
        json!({"alg": "RSA"}),
        json!({"key_ops": []}),
        json!({"x5c": "MIIB", "use": null}),
    ] {
        let publisher = Publisher::start(json!([7, changed(&jwk, &changes)])).await;
        assert_eq!(publisher.refusal(&token).await, "", "{changes}");
        assert_eq!(publisher.backend.check_health().await, Ok(()));
    }
}

#[tokio::test]
async fn the_coordinates_of_a_point_may_have_a_sign_byte() {
    let setup = Setup::new();
    let (x, y) = setup.pair.public_key_raw()[1..].split_at(32);
    let (x, y) = (with_sign_byte(x), with_sign_byte(y));
    let jwk = json!({"kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": y});
    let publisher = Publisher::start(json!([jwk])).await;
    assert_eq!(publisher.refusal(&setup.token(&json!({}))).await, "");
}

#[tokio::test]
async fn a_refusal_says_why_the_key_cannot_be_used() {
    let (jwk, modulus, token) = rsa();
    let other = changed(&jwk, &json!({"kid": "other"}));
    let short = BASE64_URL_SAFE_NO_PAD.encode(&modulus[..128]);
    for (changes, reason) in [
        (json!({"use": "enc"}), "not meant for verifying"),
        (json!({"key_ops": ["encrypt"]}), "not meant for verifying"),
        (json!({"alg": "RSA-OAEP"}), "\"RSA-OAEP\" is not supported"),
        (json!({"alg": "SHA512withRSA"}), "token's algorithm RS256"),
        (json!({"n": "?"}), "`n` is not Base64"),
        (json!({"e": null}), "no `e`"),
        (json!({"n": short}), "1024 bits"),
        (json!({"kty": "EC", "crv": "P-521"}), "is not RSA, ECDSA"),
        (json!({"kty": "oct", "k": short}), "shared secret"),
    ] {
        let publisher = Publisher::start(json!([other, changed(&jwk, &changes)])).await;
        let why = publisher.refusal(&token).await;
        assert!(why.contains("\"k\"") && why.contains(reason), "{why}");
        assert_eq!(publisher.backend.check_health().await, Ok(()));
    }
}

#[tokio::test]
async fn a_set_without_a_usable_key_withdraws_the_keys_and_fails_the_health_check() {
    let (jwk, _, token) = rsa();
    let publisher = Publisher::start(json!([])).await;
    let for_encryption = changed(&jwk, &json!({"use": "enc"}));
    for (keys, reason) in [(json!([]), "empty"), (json!([for_encryption]), "not meant")] {
        *publisher.keys.lock() = json!([jwk]);
        assert_eq!(publisher.backend.check_health().await, Ok(()));
        assert_eq!(publisher.refusal(&token).await, "");

        *publisher.keys.lock() = keys;
        let why = publisher.backend.check_health().await.expect_err("no key");
        assert!(
            why.contains("no usable key") && why.contains(reason),
            "{why}"
        );
        assert!(publisher.refusal(&token).await.contains(reason));
    }
}
