//! Who gets a word in on the links between nodes: those with the secret, through TLS where it is wanted.

use std::io::{Read, Write};
use std::net::TcpStream;

use integration_tests::{Publication, QueueSpec, expect_soon};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use crate::local_cluster::TestCluster;

/// Files of an authority and of a certificate for this machine.
struct Certificates(tempfile::TempDir);

impl Certificates {
    fn make() -> Certificates {
        let dir = tempfile::tempdir().expect("The temporary folder must take a folder.");
        let key = || KeyPair::generate().expect("A key can be made.");
        let mut params = CertificateParams::new(Vec::new()).expect("No names are no fault.");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, key()).expect("It signs itself.");
        let own_key = key();
        let own = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()])
            .expect("These are names.")
            .signed_by(&own_key, &authority)
            .expect("The authority signs.");
        let write = |name: &str, pem: String| {
            let written = std::fs::write(dir.path().join(name), pem);
            written.expect("The folder takes files.");
        };
        write("authority.pem", authority.pem());
        write("certificate.pem", own.pem());
        write("key.pem", own_key.serialize_pem());
        Certificates(dir)
    }

    fn settings(&self) -> Vec<String> {
        let file = |name: &str| self.0.path().join(name).display().to_string();
        vec![
            format!("tls.client_authorities={}", file("authority.pem")),
            format!("tls.certificate={}", file("certificate.pem")),
            format!("tls.private_key={}", file("key.pem")),
            "cluster.tls=true".to_owned(),
        ]
    }
}

#[test]
fn nodes_use_tls_and_refuse_other_peers() {
    let certificates = Certificates::make();
    let settings = certificates.settings();
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let cluster = TestCluster::of_nodes(3, &settings);
    let channel = cluster.channel(2);
    channel.confirm_select();
    channel.declare(&QueueSpec::quorum("q"));
    for text in ["a", "b", "c"] {
        assert!(channel.publish_confirmed(&Publication::to_queue("q", text)));
    }
    cluster.channel(3).expect_ready("q", 3);
    // The listener answers nothing to whoever speaks in the clear.
    let mut stream = TcpStream::connect(cluster.address(1)).expect("It listens.");
    let patience = std::time::Duration::from_millis(500);
    stream.set_read_timeout(Some(patience)).expect("A socket.");
    let mut hello = [0; 4];
    assert!(
        stream.read_exact(&mut hello).is_err(),
        "it greeted in the clear: {hello:?}"
    );
}

#[test]
fn a_node_with_another_secret_is_refused() {
    let cluster = TestCluster::of_nodes(1, &[]);
    let mut stream = TcpStream::connect(cluster.address(1)).expect("It listens.");
    // "SLMQ" · version min u16 · max u16 · node u64 · nonce 32
    let mut hello = [0; 48];
    stream.read_exact(&mut hello).expect("It greets.");
    assert_eq!(&hello[..4], b"SLMQ");
    // "SLMQ" · version u16 · node u64 · nonce 32 · proof 32, which is made with the secret.
    let mut answer = b"SLMQ".to_vec();
    answer.extend_from_slice(&hello[6..8]);
    answer.extend_from_slice(&2u64.to_le_bytes());
    answer.extend_from_slice(&[7; 64]);
    stream.write_all(&answer).expect("It reads.");
    let mut end = Vec::new();
    stream.read_to_end(&mut end).expect("It hangs up.");
    assert_eq!(end, b"", "it proves nothing to a stranger");
    let shown = || {
        let log = cluster.node(1).stderr_tail();
        log.contains("cluster.secret must be the same on every node")
    };
    expect_soon("it is told why", &true, shown);
}
