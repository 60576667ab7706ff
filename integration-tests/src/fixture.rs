//! The fixture of a conformance test: selects the broker under test, generates unique names, and
//! cleans up afterwards.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::env;
use std::io::Write;
use std::net::{SocketAddr, ToSocketAddrs};
use std::panic::{self, AssertUnwindSafe};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::broker_process::BrokerProcess;
use crate::channel::Channel;
use crate::connection::{Connection, Login};
use crate::differences::difference_of;
use crate::http::Http;
use crate::request;
use crate::vhost::Vhost;

/// Names an AMQP broker to test instead of our own: `host:port`.
const ADDRESS: &str = "SLUICEMQ_TEST_AMQP";
/// Names that broker's HTTP API: `host:port`.
const HTTP_ADDRESS: &str = "SLUICEMQ_TEST_HTTP";
/// Names that broker's metrics: `host:port`.
const METRICS_ADDRESS: &str = "SLUICEMQ_TEST_METRICS";
/// If set, our own broker is a node of a cluster in which another node leads all quorum queues.
const LED_ELSEWHERE: &str = "SLUICEMQ_TEST_LED_ELSEWHERE";
/// If set, our own broker is a cluster of three, and each connection of a test goes to the next node.
const SPREAD: &str = "SLUICEMQ_TEST_SPREAD";
/// Selects RabbitMQ's behaviour where our defaults differ. The `defaults` tests cover ours.
const RABBITMQ_COMPATIBILITY: &[&str] = &["compatibility.rabbitmq=true"];

/// The broker that the tests of this process share.
enum Target {
    /// This workspace's broker, started once per test binary. Tests connect to these nodes, and the
    /// first one serves their HTTP requests.
    Own(Vec<BrokerProcess>),
    /// A broker that the environment names.
    External {
        amqp: SocketAddr,
        http: Option<SocketAddr>,
        metrics: Option<SocketAddr>,
    },
}

fn target() -> &'static Target {
    static TARGET: OnceLock<Target> = OnceLock::new();
    TARGET.get_or_init(|| match env::var(ADDRESS) {
        Ok(amqp) => {
            let named = |variable: &str| env::var(variable).ok().map(|at| resolve(&at));
            Target::External {
                amqp: resolve(&amqp),
                http: named(HTTP_ADDRESS),
                metrics: named(METRICS_ADDRESS),
            }
        }
        Err(_) if env::var_os(SPREAD).is_some() => Target::Own(start_three_nodes()),
        Err(_) if env::var_os(LED_ELSEWHERE).is_some() => {
            Target::Own(vec![start_with_remote_leader()])
        }
        Err(_) => Target::Own(vec![BrokerProcess::start_with(RABBITMQ_COMPATIBILITY)]),
    })
}

fn start_with_remote_leader() -> BrokerProcess {
    static LEADER: OnceLock<BrokerProcess> = OnceLock::new();
    let addresses = crate::ports::free_addresses(2);
    let start = |number: usize| start_node(number, &addresses[..number], &["cluster.group_size=1"]);
    LEADER.get_or_init(|| start(1));
    start(2)
}

/// Starts the nodes side by side, because none is ready without a majority.
fn start_three_nodes() -> Vec<BrokerProcess> {
    let addresses = &crate::ports::free_addresses(3);
    thread::scope(|scope| {
        let starting =
            [1, 2, 3].map(|number| scope.spawn(move || start_node(number, addresses, &[])));
        Vec::from(starting.map(|node| node.join().expect("The node must start.")))
    })
}

/// Starts a node of a cluster. `known` has the cluster addresses of nodes 1 and up, with its own.
fn start_node(number: usize, known: &[SocketAddr], further: &[&str]) -> BrokerProcess {
    let members = (1..).zip(known).map(|(node, at)| format!("{node}@{at}"));
    let own: [&str; 4] = [
        &format!("cluster.node={number}"),
        &format!("cluster.nodes={}", Vec::from_iter(members).join(",")),
        &format!("listeners.cluster={}", known[number - 1]),
        "cluster.secret=what the nodes of the test know",
    ];
    BrokerProcess::start_with(&[own.as_slice(), further, RABBITMQ_COMPATIBILITY].concat())
}

fn resolve(address: &str) -> SocketAddr {
    let mut found = address.to_socket_addrs().into_iter().flatten();
    found
        .next()
        .unwrap_or_else(|| panic!("{address} is not host:port"))
}

/// Whether the tests are pointed at a broker that is not of this workspace.
pub fn is_external() -> bool {
    env::var_os(ADDRESS).is_some()
}

/// The broker and the unique names of one test.
#[derive(Debug)]
pub struct TestContext {
    /// Where each node serves AMQP. The first one is the node of `http`.
    addresses: Vec<SocketAddr>,
    /// The index of the address that was returned last.
    last_node: Cell<usize>,
    http: Option<SocketAddr>,
    suffix: String,
    names: Cell<u32>,
    queues: RefCell<Vec<String>>,
    exchanges: RefCell<Vec<String>>,
    vhosts: RefCell<Vec<String>>,
    users: RefCell<Vec<String>>,
}

/// Runs a conformance test against the shared broker, or against an external one that the
/// environment names. On an external broker, a test listed in `differences.yaml` must fail.
#[track_caller]
pub fn conformance<F: Fn(&TestContext)>(body: F) {
    run(&test_name::<F>(), &body);
}

/// Like [`conformance`], in a new virtual host. Prints `SKIPPED` if there is no HTTP API.
#[track_caller]
pub fn conformance_in_vhost<F: Fn(&Vhost<'_>)>(body: F) {
    let name = test_name::<F>();
    run(&name, &|ctx| {
        if let Some(http) = ctx.http(&name) {
            body(&ctx.vhost(http));
        }
    });
}

#[track_caller]
fn run(name: &str, body: &dyn Fn(&TestContext)) {
    let ctx = TestContext::shared();
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| body(&ctx)));
    ctx.clean_up();
    match (
        outcome,
        is_external().then(|| difference_of(name)).flatten(),
    ) {
        (Ok(()), None) => {}
        (Ok(()), Some(difference)) if difference.is_intermittent => {}
        (Err(_), Some(difference)) => {
            print_note(&format!(
                "EXPECTED DIFFERENCE {name}: {}",
                difference.reason
            ));
        }
        (Ok(()), Some(difference)) => {
            panic!(
                "{name} is listed as a difference ({}) but passed",
                difference.reason
            )
        }
        (Err(cause), None) => {
            if let Target::Own(nodes) = target() {
                for node in nodes {
                    let (address, log) = (node.address(), node.stderr_tail());
                    print_note(&format!("The end of the log of {address}:\n{log}"));
                }
            }
            panic::resume_unwind(cause)
        }
    }
}

/// Runs a test that starts its own broker. Prints `SKIPPED` if an external broker is under test.
pub fn own_broker<F: FnOnce()>(body: F) {
    if is_external() {
        print_note(&format!(
            "SKIPPED {}: it needs a broker of its own",
            test_name::<F>()
        ));
        return;
    }
    body();
}

/// Path of the test whose closure has type `F`, without crate and closure.
fn test_name<F>() -> String {
    let path = type_name::<F>();
    let path = path.split("::{{closure}}").next().unwrap_or(path);
    path.split_once("::")
        .map_or(path, |(_, inside)| inside)
        .to_owned()
}

/// Prints a line to standard error, bypassing the test harness's output capture.
pub fn print_note(line: &str) {
    // A closed standard error must not fail the test.
    let _ = writeln!(std::io::stderr(), "{line}");
}

impl TestContext {
    /// A context on the shared broker.
    pub fn shared() -> TestContext {
        match target() {
            Target::Own(nodes) => TestContext {
                addresses: nodes.iter().map(BrokerProcess::address).collect(),
                ..TestContext::new(nodes[0].address(), nodes[0].management())
            },
            Target::External { amqp, http, .. } => TestContext::new(*amqp, *http),
        }
    }

    /// A context on the broker at `address`.
    pub fn new(address: SocketAddr, http: Option<SocketAddr>) -> TestContext {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let suffix = format!(
            "{:x}.{count}.{:x}",
            std::process::id(),
            rand::random::<u32>()
        );
        TestContext {
            addresses: vec![address],
            last_node: Cell::default(),
            http,
            suffix,
            names: Cell::default(),
            queues: RefCell::default(),
            exchanges: RefCell::default(),
            vhosts: RefCell::default(),
            users: RefCell::default(),
        }
    }

    /// Where the next connection goes. With several nodes, each call returns the next one, starting
    /// with a node that does not serve the test's HTTP requests.
    pub fn address(&self) -> SocketAddr {
        let node = (self.last_node.get() + 1) % self.addresses.len();
        self.last_node.set(node);
        self.addresses[node]
    }

    /// Where AMQP is served by the node that also serves [`Self::http`] and [`Self::metrics`], for
    /// a test that concerns a single node.
    pub fn address_of_http_node(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// Returns an HTTP API client for guest, or prints `SKIPPED` if there is no HTTP API.
    pub fn http(&self, test: &str) -> Option<Http> {
        if self.http.is_none() {
            print_note(&format!(
                "SKIPPED {test}: the broker under test serves no HTTP API"
            ));
        }
        self.http.map(Http::new)
    }

    /// Returns a client for the shared broker's metrics, or prints `SKIPPED` if it has none.
    pub fn metrics(&self, test: &str) -> Option<Http> {
        let address = match target() {
            Target::Own(nodes) => nodes[0].metrics(),
            Target::External { metrics, .. } => *metrics,
        };
        if address.is_none() {
            print_note(&format!("SKIPPED {test}: no metrics are served"));
        }
        address.map(Http::new)
    }

    /// A virtual host that nobody else uses; it is deleted after the test.
    #[track_caller]
    pub fn vhost(&self, http: Http) -> Vhost<'_> {
        let name = self.name("vhost");
        self.vhosts.borrow_mut().push(name.clone());
        http.ok("PUT", &format!("/api/vhosts/{name}"), None);
        let ctx = self;
        Vhost { ctx, http, name }
    }

    /// A user name that nobody else uses; the user is deleted after the test.
    pub fn user(&self, stem: &str) -> String {
        let name = self.name(stem);
        self.users.borrow_mut().push(name.clone());
        name
    }

    /// The name of another virtual host, which is deleted after the test.
    pub fn vhost_name(&self, stem: &str) -> String {
        let name = self.name(stem);
        self.vhosts.borrow_mut().push(name.clone());
        name
    }

    /// Returns a name that is unique across tests and calls.
    pub fn name(&self, stem: &str) -> String {
        let count = self.names.get() + 1;
        self.names.set(count);
        format!("{stem}.{}.{count:x}", self.suffix)
    }

    /// A queue name that nobody else uses; the queue is deleted after the test.
    pub fn queue(&self, stem: &str) -> String {
        let name = self.name(stem);
        self.queues.borrow_mut().push(name.clone());
        name
    }

    /// An exchange name that nobody else uses; the exchange is deleted after the test.
    pub fn exchange(&self, stem: &str) -> String {
        let name = self.name(stem);
        self.exchanges.borrow_mut().push(name.clone());
        name
    }

    /// A fresh connection as guest.
    #[track_caller]
    pub fn connect(&self) -> Connection {
        Connection::open(self.address())
    }

    /// A fresh connection.
    #[track_caller]
    pub fn connect_as(&self, login: &Login) -> Connection {
        Connection::open_as(self.address(), login)
    }

    /// Channel 1 of a fresh connection.
    #[track_caller]
    pub fn channel(&self) -> Channel {
        self.connect().channel(1)
    }

    /// Deletes whatever the test may have declared, ignoring objects that no longer exist.
    fn clean_up(&self) {
        self.clean_up_over_http();
        let queues = self.queues.borrow();
        let exchanges = self.exchanges.borrow();
        let queues = queues.iter().map(|name| request::queue_delete(name));
        let deletes = queues.chain(exchanges.iter().map(|name| request::exchange_delete(name)));
        let cleared = panic::catch_unwind(AssertUnwindSafe(|| {
            let connection = self.connect();
            for (number, method) in (1..=u16::MAX).zip(deletes) {
                let channel = connection.channel(number);
                let answer = format!("{}-ok", method.name);
                channel.send(&method);
                // An exclusive queue of a closing connection is deleted with that connection.
                let _ = connection.wait_within(number, &[&answer], crate::connection::TIMEOUT);
            }
            connection.close();
        }));
        if cleared.is_err() {
            print_note("The test could not clean up after itself.");
        }
    }

    fn clean_up_over_http(&self) {
        let Some(http) = self.http.map(Http::new) else {
            return;
        };
        let of = |list: &str, names: &RefCell<Vec<String>>| -> Vec<String> {
            let paths = names.borrow();
            let paths = paths.iter().map(|name| format!("/api/{list}/{name}"));
            paths.collect()
        };
        for path in [of("vhosts", &self.vhosts), of("users", &self.users)].concat() {
            // Ignore missing objects. If the broker is down, the test has already reported it.
            let _ = panic::catch_unwind(AssertUnwindSafe(|| http.send("DELETE", &path, None)));
        }
    }
}
