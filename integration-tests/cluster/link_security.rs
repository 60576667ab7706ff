//! Links between nodes are encrypted, and accept only peers with the cluster secret.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use integration_tests::{Publication, QueueSpec, expect_soon};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};

use crate::delay_proxy::DelayProxy;
use crate::local_cluster::{TestCluster, others};

/// Files of an authority and of a certificate for this machine.
struct Certificates(tempfile::TempDir);

impl Certificates {
    fn make() -> Certificates {
        let dir = tempfile::tempdir().expect("A temporary directory.");
        let key = || KeyPair::generate().expect("A key can be made.");
        let mut params = CertificateParams::new(Vec::new()).expect("A CA needs no names.");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, key()).expect("It signs itself.");
        let own_key = key();
        let mut params =
            CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()])
                .expect("These are names.");
        let own = params
            .signed_by(&own_key, &authority)
            .expect("The authority signs.");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let server_only = params
            .signed_by(&own_key, &authority)
            .expect("The authority signs.");
        let write = |name: &str, pem: String| {
            let written = std::fs::write(dir.path().join(name), pem);
            written.expect("The directory is writable.");
        };
        write("authority.pem", authority.pem());
        write("certificate.pem", own.pem());
        write("copy.pem", own.pem());
        write("server-only.pem", server_only.pem());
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
    // The listener sends nothing to a peer without TLS.
    let mut stream = TcpStream::connect(cluster.address(1)).expect("It listens.");
    let timeout = std::time::Duration::from_millis(500);
    stream.set_read_timeout(Some(timeout)).expect("A socket.");
    let mut hello = [0; 4];
    assert!(
        stream.read_exact(&mut hello).is_err(),
        "the node sent its greeting without TLS: {hello:?}"
    );
}

#[test]
fn links_are_encrypted_without_any_setting() {
    const QUEUE: &str = "a-private-queue";
    const BODY: &str = "a-private-body";
    let (mut cluster, proxies) = TestCluster::behind_proxies();
    let recorded = || Vec::from_iter(proxies.iter().flat_map(DelayProxy::take_recorded));
    recorded();
    // The new links are recorded with their handshakes.
    cluster.stop_and_start(3);
    let channel = cluster.channel(2);
    channel.confirm_select();
    channel.declare(&QueueSpec::quorum(QUEUE));
    assert!(channel.publish_confirmed(&Publication::to_queue(QUEUE, BODY)));
    cluster.expect_equal_members([QUEUE.to_owned()].into_iter());
    let traffic = String::from_utf8_lossy(&recorded()).into_owned();
    assert!(traffic.contains("SLMQ"), "no handshake was recorded");
    assert!(!traffic.contains("a-private-"));
}

#[test]
fn a_node_with_another_secret_is_refused() {
    let mut cluster = TestCluster::start();
    cluster.kill(3);
    let options = [
        "--set",
        "cluster.secret=another secret than that of the others",
    ];
    let why = "cluster.secret is the same on every node";
    cluster.node(3).expect_unready_start(None, &options, why);
    expect_soon("the reason is logged", &true, || {
        // The node is ended after its first refusal, which may come from either of the others.
        let log = [1, 2].map(|node| cluster.node(node).stderr_tail()).concat();
        log.contains("cluster.secret must be the same on every node")
    });
}

/// Returns the oldest protocol version that a node offers in its hello.
fn oldest_version(cluster: &TestCluster, node: u64) -> u16 {
    let mut stream = TcpStream::connect(cluster.address(node)).expect("It listens.");
    // "SLMQ" · version min u16 · max u16 · node u64 · nonce 32
    let mut hello = [0; 48];
    stream.read_exact(&mut hello).expect("It greets.");
    u16::from_le_bytes([hello[4], hello[5]])
}

#[test]
fn an_upgraded_cluster_never_accepts_the_previous_release_again() {
    let mut cluster = TestCluster::start();
    expect_soon("the oldest versions", &[19; 3], || {
        [1, 2, 3].map(|node| oldest_version(&cluster, node))
    });
    cluster.kill(1);
    cluster.restart(&[1]);
    let mut stream = TcpStream::connect(cluster.address(1)).expect("It listens.");
    stream.read_exact(&mut [0; 48]).expect("It greets.");
    stream.write_all(b"SLMQ\x12\0").expect("It reads.");
    let mut end = Vec::new();
    stream
        .read_to_end(&mut end)
        .expect("The node closes the link.");
    assert_eq!(end, b"");
    expect_soon("the reason is logged", &true, || {
        cluster
            .node(1)
            .stderr_tail()
            .contains("too old for this cluster")
    });
}

/// Starts three nodes with the quorum queue `q`.
fn cluster_with_queue(settings: &[&str]) -> TestCluster {
    let cluster = TestCluster::of_nodes(3, settings);
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    cluster.expect_equal_members(["q".to_owned()].into_iter());
    cluster
}

/// Restarts a node with these settings, while a client of another one publishes to `q`. Returns the
/// number of messages, all of which must be confirmed.
fn restart_under_traffic(cluster: &mut TestCluster, node: u64, settings: &[&str]) -> u64 {
    let channel = cluster.channel(others(node)[0]);
    let options = Vec::from_iter(settings.iter().flat_map(|setting| ["--set", *setting]));
    let mut confirmed = 0;
    thread::scope(|scope| {
        let restart = scope.spawn(|| {
            cluster.terminate_nodes(&[node]);
            cluster.restart_with(node, &options);
        });
        while confirmed == 0 || !restart.is_finished() {
            assert!(channel.publish_confirmed(&Publication::to_queue("q", "m")));
            confirmed += 1;
        }
    });
    cluster.expect_equal_members(["q".to_owned()].into_iter());
    confirmed
}

#[test]
fn the_secret_is_changed_node_by_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = |key: &str, secret: &str| {
        let path = dir.path().join(key);
        std::fs::write(&path, format!("{secret}\n")).expect("written");
        format!("cluster.{key}={}", path.display())
    };
    let (new, old) = (
        file("secret_file", "new"),
        file("previous_secret_file", "old"),
    );
    let (new, old, unset) = (new.as_str(), old.as_str(), "cluster.secret=");
    let mut cluster = cluster_with_queue(&["cluster.secret=old"]);
    let steps: [(u64, &[&str]); 6] = [
        (1, &[unset, new, old]),
        (2, &["cluster.secret=new", "cluster.previous_secret=old"]),
        (3, &[unset, new, old]),
        (1, &[unset, new]),
        (2, &["cluster.secret=new"]),
        (3, &[unset, new]),
    ];
    let mut confirmed = 0;
    for (node, settings) in steps {
        confirmed += restart_under_traffic(&mut cluster, node, settings);
    }
    cluster.expect_messages("q", confirmed, 3);

    file("secret_file", "newer");
    expect_soon("the nodes that read the file await a restart", &2, || {
        let problems = cluster.http(2).problems("restart-needed");
        problems
            .iter()
            .filter(|own| own["cause"] == "cluster.secret")
            .count()
    });
}

#[test]
fn a_certificate_that_peers_would_refuse_is_not_used() {
    let certificates = Certificates::make();
    let settings = certificates.settings();
    let mut cluster = cluster_with_queue(&Vec::from_iter(settings.iter().map(String::as_str)));
    let path = |name: &str| certificates.0.path().join(name);
    std::fs::rename(path("server-only.pem"), path("certificate.pem")).expect("renamed");
    cluster.http(1).expect_problem("extended key usage");
    let checked = cluster.node(1).try_subcommand(&["check-config"]);
    let errors = String::from_utf8_lossy(&checked.stderr);
    assert!(
        !checked.status.success() && errors.contains("extended key usage"),
        "{errors}"
    );

    // The other two need their previous certificate to link with this node again.
    let valid = format!("tls.certificate={}", path("copy.pem").display());
    let confirmed = restart_under_traffic(&mut cluster, 3, &[valid.as_str()]);
    cluster.expect_messages("q", confirmed, 3);

    std::fs::copy(path("copy.pem"), path("certificate.pem")).expect("copied");
    expect_soon("problems", &0, || {
        cluster.http(1).problems("reload-failed").len()
    });
}
