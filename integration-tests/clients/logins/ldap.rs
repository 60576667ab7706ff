//! LDAP logins against OpenLDAP, with TLS.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use integration_tests::connection::TIMEOUT;
use integration_tests::ports::free_addresses;
use integration_tests::{
    BrokerProcess, Connection, Login, QueueSpec, SettingsFile, expect_soon, own_broker, print_note,
    request,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use tempfile::TempDir;

const SLAPD: &str = "/usr/sbin/slapd";

/// The server accepts a bind with a DN and an empty password, as Active Directory does.
const CONFIGURATION: &str = include_str!("slapd.conf");
const ENTRIES: &str = include_str!("directory.ldif");

/// A running `slapd` with its own files.
struct Directory {
    dir: TempDir,
    process: Child,
    plain: SocketAddr,
    secure: SocketAddr,
}

impl Directory {
    fn start() -> Option<Directory> {
        if !Path::new(SLAPD).exists() {
            print_note("SKIPPED: LDAP logins need slapd");
            return None;
        }
        let dir = tempfile::tempdir().expect("A temporary directory can be made.");
        write_files(dir.path());
        let slapd = || {
            let mut command = Command::new(SLAPD);
            command.current_dir(dir.path());
            command
        };
        let loaded = slapd()
            .args(["-T", "add", "-f", "slapd.conf", "-l", "directory.ldif"])
            .output()
            .expect("slapd runs.");
        assert!(loaded.status.success(), "{loaded:?}");
        let addresses = free_addresses(2);
        let (plain, secure) = (addresses[0], addresses[1]);
        let process = slapd()
            .args(["-f", "slapd.conf", "-d", "0", "-h"])
            .arg(format!("ldap://{plain} ldaps://{secure}"))
            .spawn()
            .expect("slapd runs.");
        let directory = Directory {
            dir,
            process,
            plain,
            secure,
        };
        expect_soon("slapd", &true, || TcpStream::connect(secure).is_ok());
        Some(directory)
    }

    /// Returns the setting that makes a broker trust the certificate in this file.
    fn trusting(&self, file: &str) -> String {
        let path = self.dir.path().join(file);
        format!("auth_ldap.authorities={}", path.display())
    }

    fn stop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.stop();
    }
}

fn write_files(dir: &Path) {
    let key = || KeyPair::generate().expect("A key can be made.");
    let authority = |name: &str| {
        let mut params = CertificateParams::new(Vec::new()).expect("It needs no names.");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, key()).expect("It signs itself.")
    };
    let (issuer, server_key) = (authority("Test CA"), key());
    let certificate = CertificateParams::new(vec!["127.0.0.1".to_owned()])
        .expect("This is an address.")
        .signed_by(&server_key, &issuer)
        .expect("The authority signs.");
    for (name, text) in [
        ("slapd.conf", CONFIGURATION.to_owned()),
        ("directory.ldif", ENTRIES.to_owned()),
        ("authority.pem", issuer.pem()),
        ("other-authority.pem", authority("Other CA").pem()),
        ("certificate.pem", certificate.pem()),
        ("key.pem", server_key.serialize_pem()),
    ] {
        std::fs::write(dir.join(name), text).expect("The directory takes files.");
    }
}

fn accepts(broker: &BrokerProcess, user: &str, password: &str) -> bool {
    Connection::try_open_as(broker.address(), &Login::of(user, password), TIMEOUT).is_some()
}

/// Returns the cause of the problem with the back end, or an empty text if there is none.
fn problem(broker: &BrokerProcess) -> String {
    let problems = broker.http().problems("auth-backend-failing");
    problems
        .first()
        .map_or_else(String::new, |item| item["cause"].to_string())
}

#[test]
#[ignore = "needs slapd"]
fn the_directory_checks_passwords_and_the_broker_stores_permissions() {
    own_broker(|| {
        let Some(mut directory) = Directory::start() else {
            return;
        };
        let servers = format!("auth_ldap.servers=ldaps://{}", directory.secure);
        let start = |authority: &str| {
            BrokerProcess::start_with(&[
                "auth.backends=internal,ldap+internal",
                "auth_cache.ttl=off",
                "auth_ldap.user_dn_pattern=cn=${username},ou=people,dc=example,dc=com",
                &servers,
                &directory.trusting(authority),
            ])
        };
        let broker = start("authority.pem");
        for user in ["ann", "Doe, Jo (*)"] {
            let path = user.replace(' ', "%20");
            broker.http().add_user(&path, "stored", ".*", ".*", ".*");
        }
        assert!(accepts(&broker, "ann", "ann-secret"));
        assert!(accepts(&broker, "Doe, Jo (*)", "jo-secret"));
        assert!(!accepts(&broker, "ann", "wrong"));
        assert!(!accepts(&broker, "ann", ""));
        assert!(!accepts(&broker, "bob", "bob-secret"), "not a stored user");
        assert_eq!(problem(&broker), "");

        let distrusting = start("other-authority.pem");
        expect_soon("a certificate error", &true, || {
            problem(&distrusting).contains("certificate")
        });

        let connection = Connection::open_as(broker.address(), &Login::of("ann", "ann-secret"));
        directory.stop();
        assert!(!accepts(&broker, "ann", "ann-secret"));
        assert!(accepts(&broker, "guest", "guest"));
        connection.channel(1).declare(&QueueSpec::durable("jobs"));
        expect_soon("the problem", &true, || {
            problem(&broker).contains("cannot connect")
        });
    });
}

const GROUPS: &str = r#"
auth:
  backends: [internal, ldap]
auth_ldap:
  lookup_attribute: cn
  lookup_base: ou=people,dc=example,dc=com
  bind_dn: cn=broker,dc=example,dc=com
  bind_password: broker-secret
  groups:
    - {dn: "cn=readers,dc=example,dc=com", vhosts: ["*"], read: ".*"}
    - {dn: "cn=shop,dc=example,dc=com", tags: [management], vhosts: [/], configure: '^shop\.'}
    - {dn: "cn=missing,dc=example,dc=com", tags: [administrator]}
"#;

#[test]
#[ignore = "needs slapd"]
fn groups_give_tags_and_permissions_over_starttls() {
    own_broker(|| {
        let Some(directory) = Directory::start() else {
            return;
        };
        let files = SettingsFile::new(GROUPS);
        // The first server does not speak TLS on this port, so the second has to be used.
        let servers = format!("auth_ldap.servers=ldaps://{0},ldap://{0}", directory.plain);
        let broker = files.start_broker(&[&servers, &directory.trusting("authority.pem")]);

        let open = |user: &str, password: &str| {
            Connection::open_as(broker.address(), &Login::of(user, password))
        };
        let channel = open("ann", "ann-secret").channel(1);
        channel.declare(&QueueSpec::durable("shop.orders"));
        assert!(channel.get("shop.orders").is_none());
        let declare = |queue: &str| request::queue_declare(&QueueSpec::durable(queue));
        assert_eq!(channel.refused(&declare("other")).code, 403);
        let channel = open("Doe, Jo (*)", "jo-secret").channel(1);
        assert!(channel.get("shop.orders").is_none());
        assert_eq!(channel.refused(&declare("shop.more")).code, 403);
        assert!(!accepts(&broker, "bob", "bob-secret"), "in no group");
        for name in ["a*", "ann)(cn=*", "ann "] {
            assert!(!accepts(&broker, name, "ann-secret"), "{name}");
        }

        let whoami = broker.http().request("GET", "/api/whoami");
        let whoami = whoami.as_user("ann", "ann-secret").send();
        assert_eq!(whoami.body["tags"], json!(["management"]));
        let test = json!({"username": "ann"});
        let report = broker.http().post("/api/auth/test", &test);
        let details = report["steps"][1]["details"].to_string();
        assert!(details.contains("\"member of cn=shop,"), "{report}");
        assert!(details.contains("does not exist"), "{report}");
        assert_eq!(problem(&broker), "");
    });
}
