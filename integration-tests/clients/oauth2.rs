//! Logins with OAuth 2 tokens that the tests sign, against a broker that has their public key.

use std::process::Command;
use std::time::{Duration, SystemTime};

use integration_tests::connection::open;
use integration_tests::dead_letter_access::{DEAD_LETTERS, RESTRICTED, SECRET, add_dead_letter};
use integration_tests::http::{Answer, Http};
use integration_tests::wire::Argument;
use integration_tests::{
    BrokerProcess, Connection, ConsumerSpec, Login, Method, Publication, QueueSpec, SettingsFile,
    own_broker, programs, request,
};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

const SETTINGS: &str = "\
auth: {backends: [internal, oauth2], failure_delay: 0s}
auth_oauth2:
  resource_server_id: mq
  accepted_issuers: [test-issuer]
  signing_keys: {first: key.pem}
";

const EVERYTHING: &str = "mq.configure:*/* mq.write:*/* mq.read:*/* mq.tag:monitoring";

struct Fixture {
    broker: BrokerProcess,
    key: EncodingKey,
    _files: SettingsFile,
}

fn now() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed();
    elapsed.expect("The clock is past 1970.").as_secs()
}

impl Fixture {
    fn start() -> Fixture {
        Fixture::start_with(&[])
    }

    fn start_with(settings: &[&str]) -> Fixture {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let pair = pair.expect("A key can be generated.");
        let files = SettingsFile::new(SETTINGS);
        files.write_beside("key.pem", &pair.public_key_pem());
        Fixture {
            broker: files.start_broker(settings),
            key: EncodingKey::from_ec_der(&pair.serialize_der()),
            _files: files,
        }
    }

    /// Signs a valid token for bob, with these claims replaced or added.
    fn token(&self, changes: Value) -> String {
        let mut claims = json!({
            "sub": "bob", "aud": "mq", "iss": "test-issuer", "exp": now() + 3600, "scope": EVERYTHING,
        });
        for (name, value) in changes.as_object().expect("Changes are an object.") {
            claims[name] = value.clone();
        }
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some("first".to_owned());
        jsonwebtoken::encode(&header, &claims, &self.key).expect("The key can sign.")
    }

    fn large_token(&self) -> String {
        let token = self.token(json!({"groups": "g".repeat(48_000)}));
        assert!((60 << 10..64 << 10).contains(&token.len()));
        token
    }

    #[track_caller]
    fn connect(&self, token: &str) -> Connection {
        Connection::open_as(self.broker.address(), &Login::of("ignored", token))
    }

    fn http(&self) -> Http {
        self.broker.http()
    }

    fn sluicectl(&self) -> Command {
        let address = self.broker.management().expect("The HTTP API is on.");
        let mut command = Command::new(programs::built("sluicectl"));
        command
            .env_clear()
            .env("SLUICECTL_URL", format!("http://{address}"));
        command
    }

    fn get(&self, path: &str, token: &str) -> Answer {
        let request = self.http().request("GET", path).as_nobody();
        request
            .header("Authorization", &format!("Bearer {token}"))
            .send()
    }
}

fn update_secret(token: &str) -> Method {
    let secret = Argument::LongString(token.as_bytes().to_vec());
    Method::new("connection.update-secret", vec![secret, "renewed".into()])
}

#[test]
fn scopes_decide_what_a_token_may_do() {
    own_broker(|| {
        let fixture = Fixture::start();
        let scope = "mq.configure:%2F/u-{sub} mq.read:%2F/u-{sub} mq.write:%2F/amq.default \
                     mq.write:%2F/amq.topic/events.*";
        let connection = fixture.connect(&fixture.token(json!({"sub": "*", "scope": scope})));
        let channel = connection.channel(1);
        channel.declare(&QueueSpec::durable("u-*"));
        channel.put("u-*", "mine");
        assert_eq!(channel.get_soon("u-*").text(), "mine");
        channel.publish(&Publication::new("amq.topic", "events.login", "allowed"));
        channel.sync();
        channel.publish(&Publication::new("amq.topic", "orders.paid", "refused"));
        let close = channel.expect_close();
        assert!(close.text.contains("topic 'orders.paid'"), "{close:?}");

        // The asterisk in the user's name is no wildcard.
        let declare = request::queue_declare(&QueueSpec::durable("u-alice"));
        assert_eq!(connection.channel(2).refused(&declare).code, 403);

        let elsewhere = fixture.token(json!({"scope": "mq.read:other/* mq.tag:administrator"}));
        let connection = Connection::dial(fixture.broker.address());
        let tune = connection.log_in(&Login::of("", &elsewhere));
        connection.send(0, &tune.accept());
        connection.send(0, &open("/"));
        assert_eq!(connection.expect_close(0).code, 530);

        // Internal users still log in.
        fixture.broker.connect().close();
    });
}

#[test]
fn invalid_tokens_are_refused_over_amqp_and_http_and_are_not_logged() {
    own_broker(|| {
        let fixture = Fixture::start();
        let (good, other) = (
            fixture.token(json!({})),
            fixture.token(json!({"sub": "root"})),
        );
        let (_, signature) = good.rsplit_once('.').expect("A token has three parts.");
        let (message, _) = other.rsplit_once('.').expect("A token has three parts.");
        let (_, claims) = message.split_once('.').expect("A token has three parts.");
        for (what, token) in [
            ("expired", fixture.token(json!({"exp": now() - 1}))),
            ("not yet valid", fixture.token(json!({"nbf": now() + 3000}))),
            ("wrong audience", fixture.token(json!({"aud": "other"}))),
            ("wrong issuer", fixture.token(json!({"iss": "other"}))),
            ("tampered", format!("{message}.{signature}")),
            // The header is {"alg":"none"}.
            ("unsigned", format!("eyJhbGciOiJub25lIn0.{claims}.")),
        ] {
            let connection = Connection::dial(fixture.broker.address());
            connection.start();
            connection.send(0, &Login::of("bob", &token).start_ok());
            assert_eq!(connection.expect_close(0).code, 403, "{what}");
            assert_eq!(fixture.get("/api/whoami", &token).status, 401, "{what}");
        }
        let log = fixture.broker.stderr_tail();
        assert!(log.contains("is not accepted"), "{log}");
        assert!(!log.contains(claims) && !log.contains(signature), "{log}");
    });
}

#[test]
fn an_idle_connection_ends_with_its_token_unless_that_is_replaced() {
    own_broker(|| {
        let fixture = Fixture::start();
        // On a busy machine a short token may expire before it arrives, so longer ones follow.
        let (renewed, idle) = [2, 5, 15]
            .into_iter()
            .find_map(|seconds| {
                let limit = Duration::from_secs(seconds);
                let login = Login::of("", &fixture.token(json!({"exp": now() + seconds})));
                let connect = || Connection::try_open_as(fixture.broker.address(), &login, limit);
                let renewed = connect()?;
                renewed.try_call(0, &update_secret(&fixture.token(json!({}))), limit)?;
                Some((renewed, connect()?))
            })
            .expect("A token of 15 s must be accepted.");
        let close = idle.expect_close(0);
        assert_eq!(
            (close.code, close.text.as_str()),
            (320, "CONNECTION_FORCED - credential expired")
        );
        renewed
            .channel(2)
            .declare(&QueueSpec::durable("still-open"));
    });
}

#[test]
fn update_secret_replaces_the_permissions_of_the_same_user() {
    own_broker(|| {
        let fixture = Fixture::start();
        let connection = fixture.connect(&fixture.token(json!({})));
        let channel = connection.channel(1);
        channel.declare(&QueueSpec::durable("orders"));
        let tag = channel.consume(&ConsumerSpec::of("orders"));
        let narrower = fixture.token(json!({"scope": "mq.write:*/*"}));
        connection.send(0, &update_secret(&narrower));
        connection.wait_for(0, &["connection.update-secret-ok"]);
        assert_eq!(channel.expect_cancel(), tag);
        assert_eq!(channel.refused(&request::queue_purge("orders")).code, 403);

        for (token, text) in [
            (
                fixture.token(json!({"sub": "eve"})),
                "New secret was refused",
            ),
            ("not a token".to_owned(), "Secret update failed"),
            (fixture.token(json!({"exp": now() - 1})), "access to vhost"),
            (fixture.token(json!({"scope": ""})), "access to vhost"),
        ] {
            let connection = fixture.connect(&fixture.token(json!({})));
            connection.send(0, &update_secret(&token));
            let close = connection.expect_close(0);
            assert!(close.code == 530 && close.text.contains(text), "{close:?}");
        }
    });
}

#[test]
fn a_token_reads_dead_letters_only_with_every_queue_or_as_an_administrator() {
    own_broker(|| {
        let fixture = Fixture::start();
        let admin = add_dead_letter(&fixture.broker);
        let token = |scope: &str| fixture.token(json!({"scope": scope}));
        let narrow = "mq.read:*/sluicemq.* mq.read:other/* mq.write:*/*";
        let consumer = ConsumerSpec::of(DEAD_LETTERS);
        let channel = fixture.connect(&token(narrow)).channel(1);
        let close = channel.refused(&request::basic_consume(&consumer));
        assert!(close.text.contains(RESTRICTED), "{close:?}");

        for scope in ["mq.read:%2F/*", "mq.read:*/sluicemq.* mq.tag:administrator"] {
            let connection = fixture.connect(&token(scope));
            let channel = connection.channel(1);
            let tag = channel.consume(&consumer);
            assert_eq!(channel.expect_delivery().text(), SECRET);
            // What happens to a stored user of the same name does not concern it.
            fixture.http().add_user("bob", "stored", "", "", "");
            fixture.http().remove_user("bob");
            connection.send(0, &update_secret(&token(narrow)));
            assert_eq!(channel.expect_cancel(), tag);
            connection.close();
            admin.expect_ready(DEAD_LETTERS, 1);
        }
    });
}

#[test]
fn a_token_of_60_kib_works_everywhere_and_larger_frames_are_dropped() {
    own_broker(|| {
        let fixture = Fixture::start();
        let token = fixture.large_token();
        let connection = fixture.connect(&token);
        connection.send(0, &update_secret(&token));
        connection.wait_for(0, &["connection.update-secret-ok"]);
        assert_eq!(fixture.get("/api/whoami", &token).status, 200);
        let as_password = fixture
            .http()
            .request("GET", "/api/whoami")
            .as_user("", &token);
        assert_eq!(as_password.send().status, 200);

        // The header of a method frame of 80 KiB.
        let connection = Connection::dial(fixture.broker.address());
        connection.start();
        connection.send_bytes(&[1, 0, 0, 0, 1, 0x40, 0]);
        connection.expect_gone();
    });
}

#[test]
fn the_http_api_and_sluicectl_take_a_token() {
    own_broker(|| {
        let fixture = Fixture::start();
        let token = fixture.token(json!({}));
        let me = fixture.get("/api/whoami", &token).body;
        assert_eq!(
            (&me["name"], &me["tags"]),
            (&json!("bob"), &json!(["monitoring"]))
        );
        assert_eq!(fixture.get("/api/users", &token).status, 401);
        let untagged = fixture.token(json!({"scope": "mq.read:*/*"}));
        let refused = fixture.get("/api/whoami", &untagged);
        assert_eq!(refused.body["reason"], "Not management user");
        let options = fixture
            .http()
            .request("GET", "/api/login/options")
            .as_nobody();
        assert_eq!(options.send().body, json!({"password": true, "oauth2": []}));

        let token = fixture.token(json!({"scope": "mq.tag:management mq.configure:%2F/bob-*"}));
        let declare = |queue: &str| {
            let output = fixture
                .sluicectl()
                .env("SLUICECTL_ACCESS_TOKEN", &token)
                .args(["declare", "queue", queue])
                .output();
            output.expect("sluicectl must start.")
        };
        let output = declare("bob-1");
        assert!(output.status.success(), "{output:?}");
        // The operator key of this machine would permit it.
        assert!(!declare("alice-1").status.success());
    });
}

#[test]
fn passwords_can_be_refused_over_http() {
    own_broker(|| {
        let fixture = Fixture::start_with(&["management_oauth2.disable_basic_auth=true"]);
        assert_eq!(fixture.http().status("/api/whoami"), 401);
        let token = fixture.token(json!({}));
        assert_eq!(fixture.get("/api/whoami", &token).status, 200);
        fixture.broker.connect().close();
    });
}

#[test]
fn auth_test_explains_a_token() {
    own_broker(|| {
        let fixture = Fixture::start();
        let explain = |changes: Value| {
            let output = fixture
                .sluicectl()
                .args(["auth", "test", "--jwt", &fixture.token(changes)])
                .output();
            let output = output.expect("sluicectl must start.");
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
        };
        let text = explain(json!({"scope": "mq.read:%2F/u-{sub} read:*/*"}));
        assert!(
            text.contains("u-bob") && text.contains("without the prefix"),
            "{text}"
        );
        let text = explain(json!({"iss": "other"}));
        assert!(text.contains("auth_oauth2.accepted_issuers"), "{text}");
    });
}
