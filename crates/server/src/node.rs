//! One run of a broker, from startup to shutdown. The entry point is [`run`].
//!
//! Startup first installs the signal handlers and opens the broker, which recovers the stored data
//! and, in a cluster, may wait for other nodes. If that takes longer than [`QUICK_START`],
//! temporary HTTP listeners answer probes and report the progress. The node then applies the
//! configured defaults, imports the definitions, creates the first user, binds the listeners and
//! applies the policy files. It accepts clients only after all of that, so no client sees a partly
//! configured broker.
//!
//! While it serves, the node polls its files for changes and waits for a signal, a reload request,
//! or a failure of the broker or of a listener.
//!
//! Shutdown stops deliveries first, so that messages requeued by one closing connection are not
//! delivered to the next one to close. It then stops the links, closes the listeners and their
//! connections, and finally the storage. `shutdown.drain_timeout` or a second signal cuts this
//! short. That loses no confirmed message, because a confirm is sent only after the message is
//! stored.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use amqp_server::{AmqpServer, ListenerTls, LiveOptions};
use auth::FirstUser;
use broker::{Broker, OpenError, ParallelApply, Startup, TickGrid};
use management::{AuditFile, HttpServer, Management, ReloadHandle};
use settings::{LoadedSettings, Settings, Sources};
use tls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::audit_outputs;
use crate::auth_backends;
use crate::descriptors::DescriptorBudget;
use crate::failure::Failure;
use crate::link_tls::LinkTls;
use crate::links;
use crate::listener_tasks::{Addresses, ListenerTasks};
use crate::logging::{LogLevel, STARTUP_TARGET};
use crate::reload::{LiveComponents, Reloader};
use crate::revisions::FileRevisions;
use crate::signals::{DrainOutcome, SignalAction, Signals, drain};
use crate::target_nodes;
use crate::user_directory::MetadataDirectory;
use crate::{boot_definitions, config_warnings, first_run, listen, systemd, wiring};

const AMQP: &str = "listeners.amqp";
const AMQPS: &str = "listeners.amqps";
const ADDITIONAL_AMQP: &str = "listeners.additional_amqp";
const ADDITIONAL_AMQPS: &str = "listeners.additional_amqps";
const MANAGEMENT: &str = "listeners.management";
const MANAGEMENT_TLS: &str = "listeners.management_tls";
const CLUSTER: &str = "listeners.cluster";
const METRICS: &str = "listeners.metrics";

/// Runs a broker until a stop signal or a fatal error.
pub(crate) async fn run(
    sources: &Sources,
    loaded: LoadedSettings,
    first_user: &FirstUser,
    level: LogLevel,
    forget_others: bool,
) -> Result<(), Failure> {
    // Install the handlers before anything is opened, so that no signal is missed.
    let mut signals = Signals::install().map_err(Failure::Signals)?;
    log_settings(&loaded);
    let settings = &loaded.settings;
    let link_parameters =
        links::read_link_files(settings, &loaded.blank_files).map_err(Failure::LinkFile)?;
    let link_tls = LinkTls::load(settings)?.inspect(LinkTls::log_if_refused);
    let broker = tokio::select! {
        opened = open_with_progress(settings, link_tls.clone(), forget_others) => opened?,
        // Recovery can take long. Interrupting it is safe, because it changes no confirmed data.
        () = signals.wait_for_stop() => return Ok(()),
    };
    let mut serving = ListenerTasks::default();
    let audit_file = match audit_outputs::open(settings, first_user, &broker) {
        Ok(file) => file,
        Err(failure) => {
            stop(serving, &broker, None).await?;
            return Err(failure);
        }
    };
    let (handle, requests) = management::reload_channel();
    let mut revisions = FileRevisions::new(broker.clone());
    let sockets = prepare_and_bind(
        &loaded,
        &broker,
        &mut revisions,
        first_user,
        handle,
        level,
        link_tls,
    )
    .await;
    let started = match sockets {
        Ok((sockets, parts)) => {
            let mut reload = Reloader::new(sources, &loaded, parts, requests, revisions);
            reload.apply_initial().await.map(|()| (sockets, reload))
        }
        Err(failure) => Err(failure),
    };
    let (sockets, mut reload) = match started {
        Ok(started) => started,
        Err(failure) => {
            stop(serving, &broker, audit_file).await?;
            return Err(failure);
        }
    };
    let is_admitted = reload.admit_links(&link_parameters).await;
    let links = match links::start(settings, &broker, link_parameters, is_admitted).await {
        Ok(links) => links,
        Err(failure) => {
            stop(serving, &broker, audit_file).await?;
            return Err(failure);
        }
    };
    reload.set_links(links.clone()).await;
    sockets.management.register_links(links.clone());
    let api = sockets.management.clone();
    let addresses = sockets.serve(settings, &mut serving);
    addresses.log_amqp_listeners();
    crate::logging::flush();
    // rabbitmq: Testcontainers and scripts wait for this exact text, on standard output
    tracing::info!(
        target: STARTUP_TARGET,
        "Server startup complete; {} plugins started.",
        management::REPORTED_PLUGINS.len()
    );
    eprintln!("{addresses}");
    systemd::ready();
    let target_file = settings.cluster.target_nodes_file.as_deref();
    let cause = tokio::select! {
        cause = run_until_stop(&mut serving, &broker, &mut reload, &mut signals, &api) => cause,
        never = target_nodes::watch(target_file, &broker) => never,
    };
    tracing::info!("stopping");
    systemd::stopping();
    let timeout = reload.settings().shutdown.drain_timeout.as_duration();
    let stopping = async {
        // Links may be connected to this node's own listeners.
        broker.stop_deliveries();
        links.stop().await;
        stop(serving, &broker, audit_file).await
    };
    let ended = match drain(stopping, signals.wait_for_stop(), timeout).await {
        DrainOutcome::Completed(ended) => ended,
        DrainOutcome::TimedOut => Err(Failure::ShutdownTimedOut),
        DrainOutcome::Interrupted => Err(Failure::ShutdownInterrupted),
    };
    tracing::info!("stopped");
    // The failure that caused the shutdown takes precedence over an error during the shutdown.
    cause.map_or(ended, Err)
}

/// A start that takes longer than this is reported over HTTP.
const QUICK_START: Duration = Duration::from_secs(1);

/// Opens the broker, and meanwhile reports to probes and operators what the node is waiting for.
async fn open_with_progress(
    settings: &Settings,
    link_tls: Option<LinkTls>,
    forget_others: bool,
) -> Result<Broker, Failure> {
    let (startup, opened) = (Startup::default(), CancellationToken::new());
    let opening = async {
        let broker = open(settings, link_tls, forget_others, &startup).await;
        opened.cancel();
        broker
    };
    tokio::join!(opening, report_startup(settings, &startup, &opened)).0
}

async fn report_startup(settings: &Settings, startup: &Startup, until: &CancellationToken) {
    if tokio::time::timeout(QUICK_START, until.cancelled())
        .await
        .is_ok()
    {
        return;
    }
    let listeners = &settings.listeners;
    let probes = |address| {
        let bound = HttpServer::bind_startup_probes(address, startup.clone());
        bound.map(|server| server.behind(wiring::trusted_proxies(settings, METRICS)))
    };
    let api = |key, listen, tls: Option<TlsAcceptor>| {
        listen::bind(key, listen, |address| {
            let bound = HttpServer::bind_startup_api(address, startup.clone(), tls.clone());
            bound.map(|server| server.behind(wiring::trusted_proxies(settings, key)))
        })
    };
    let mut bound = vec![
        listen::bind(METRICS, listeners.metrics, probes),
        api(MANAGEMENT, listeners.management, None),
    ];
    let tls = wiring::https_options(settings).and_then(|options| TlsAcceptor::load(&options).ok());
    bound.extend(tls.map(|tls| api(MANAGEMENT_TLS, listeners.management_tls, Some(tls))));
    let mut serving = ListenerTasks::default();
    // A bad address or certificate is reported when the node begins to serve.
    for server in bound.into_iter().flatten().flatten() {
        serving.add("listeners", |shutdown| server.serve(shutdown));
    }
    until.cancelled().await;
    serving.stop().await;
}

async fn open(
    settings: &Settings,
    link_tls: Option<LinkTls>,
    forget_others: bool,
    startup: &Startup,
) -> Result<Broker, Failure> {
    let mut options =
        DescriptorBudget::of_process().limit_storage(wiring::broker_options(settings));
    let memory_bytes = broker::memory_limit_bytes();
    crate::config_warnings::log_replaced_watermark(settings, memory_bytes);
    crate::memory_volume::fit_files(&mut options, memory_bytes);
    let workers = tokio::runtime::Handle::current().metrics().num_workers();
    broker::set_worker_count(workers);
    options.parallel_apply = ParallelApply::for_workers(workers);
    options.cluster = cluster(settings, link_tls)?;
    match &mut options.cluster {
        Some(cluster) => cluster.force_new_cluster = forget_others,
        None if forget_others => return Err(Failure::NoCluster),
        None => {}
    }
    if options.cluster.is_some() {
        // The entries of a replicated log stay in memory until their file is flushed.
        options.storage.journal_bytes_kept = 0;
    }
    let data_dir = options.data_dir.clone();
    crate::data_privacy::make_private(&data_dir);
    let is_clustered = options.cluster.is_some();
    let opened = Broker::open_observed(options, startup).await;
    opened.map_err(|why| match why {
        OpenError::Failed(why) => Failure::of_broker(why),
        why => Failure::Open {
            data_dir,
            is_clustered,
            why,
        },
    })
}

/// Listeners that are bound but do not accept clients yet.
struct BoundListeners {
    management: Management,
    addresses: Addresses,
    amqp: Vec<(&'static str, AmqpServer)>,
    http: Vec<(&'static str, HttpServer)>,
}

impl BoundListeners {
    /// Starts accepting clients, and returns the bound addresses.
    fn serve(self, settings: &Settings, serving: &mut ListenerTasks) -> Addresses {
        for (key, server) in self.amqp {
            let server = server.behind(wiring::trusted_proxies(settings, key));
            serving.add(key, |shutdown| server.serve(shutdown));
        }
        for (key, server) in self.http {
            let server = server.behind(wiring::trusted_proxies(settings, key));
            serving.add(key, |shutdown| server.serve(shutdown));
        }
        self.addresses
    }
}

/// Binds the cluster listener and returns the cluster options; `None` for a standalone node.
fn cluster(
    settings: &Settings,
    link_tls: Option<LinkTls>,
) -> Result<Option<broker::ClusterOptions>, Failure> {
    if settings.cluster.nodes.is_empty() {
        return Ok(None);
    }
    let open = |address| platform::listen(address, platform::BACKLOG_DEFAULT);
    let listener = listen::bind(CLUSTER, settings.listeners.cluster, open)?;
    let security = link_tls.map(|own| Arc::new(own) as Arc<dyn broker::LinkSecurity>);
    Ok(listener.map(|listener| wiring::cluster_options(settings, listener, security)))
}

/// Prepares the broker for its first client and opens the listeners.
async fn prepare_and_bind(
    loaded: &LoadedSettings,
    broker: &Broker,
    revisions: &mut FileRevisions,
    first_user: &FirstUser,
    handle: ReloadHandle,
    level: LogLevel,
    link_tls: Option<LinkTls>,
) -> Result<(BoundListeners, LiveComponents), Failure> {
    let settings = &loaded.settings;
    prepare(settings, broker, revisions, first_user).await?;
    let directory = Arc::new(MetadataDirectory(broker.clone()));
    let authenticator = auth_backends::authenticator(settings, directory)?;
    authenticator.start_health_checks();
    let descriptors = DescriptorBudget::of_process();
    let options = LiveOptions::from(descriptors.limit_amqp(wiring::amqp_options(settings)));
    let load = |options: tls::TlsOptions| TlsAcceptor::load(&options);
    let tls = wiring::tls_options(settings).map(load).transpose()?;
    let https = wiring::https_options(settings).map(load).transpose()?;
    let mut http = wiring::management_options(settings, &loaded.files, handle);
    http.single_sign_on = crate::oauth2::single_sign_on(settings)?;
    http.configuration_findings = wiring::configuration_findings(loaded);
    http.unknown_chart_values = wiring::unknown_chart_values(loaded);
    let management = Management::new(
        broker.clone(),
        authenticator.clone(),
        descriptors.limit_http(http),
    );
    let parts = LiveComponents {
        level,
        authenticator,
        amqp: options,
        tls,
        https,
        link_tls,
        broker: broker.clone(),
    };
    let sockets = bind(settings, &parts, &management)?;
    management.register_listeners(wiring::listener_infos(&sockets.addresses));
    Ok((sockets, parts))
}

async fn prepare(
    settings: &Settings,
    broker: &Broker,
    revisions: &mut FileRevisions,
    first_user: &FirstUser,
) -> Result<(), Failure> {
    broker.set_shared_settings(settings::shared_values(settings));
    broker
        .name_cluster(settings.node.cluster_name.clone())
        .await;
    first_run::apply_defaults(broker, revisions, wiring::defaults(settings))
        .await
        .map_err(Failure::Prepare)?;
    let definitions = &settings.definitions;
    let has_other_user =
        first_run::is_left_to_policy_files(broker, first_user, settings.policies.path.as_deref());
    if definitions.path.is_some() && !has_other_user {
        first_run::begin(broker).await.map_err(Failure::Prepare)?;
    }
    let imported = match &definitions.path {
        Some(path) => boot_definitions::import(broker, revisions, path, settings)
            .await?
            .then_some(path.as_path()),
        None => None,
    };
    if has_other_user {
        return Ok(());
    }
    first_run::populate(broker, first_user, &settings.auth, imported)
        .await
        .map_err(Failure::Prepare)
}

fn bind(
    settings: &Settings,
    parts: &LiveComponents,
    management: &Management,
) -> Result<BoundListeners, Failure> {
    let listeners = &settings.listeners;
    let mut sockets = BoundListeners {
        management: management.clone(),
        addresses: Addresses {
            cluster: parts.broker.cluster_listener(),
            ..Addresses::default()
        },
        amqp: Vec::new(),
        http: Vec::new(),
    };
    let plain = |address: SocketAddr| {
        let (broker, authenticator) = (parts.broker.clone(), parts.authenticator.clone());
        AmqpServer::bind(address, broker, authenticator, parts.amqp.clone())
    };
    if let Some(server) = listen::bind(AMQP, listeners.amqp, plain)? {
        sockets.addresses.amqp = server.local_addr().ok();
        sockets.amqp.push((AMQP, server));
        let more = &listeners.additional_amqp;
        sockets.addresses.additional_amqp =
            bind_additional(ADDITIONAL_AMQP, more, plain, &mut sockets.amqp)?;
    }
    let bound = listen::bind(MANAGEMENT, listeners.management, |address| {
        management.bind_api(address)
    })?;
    if let Some(server) = bound {
        sockets.addresses.management = server.local_addr().ok();
        sockets.http.push((MANAGEMENT, server));
    }
    let bound = listen::bind(METRICS, listeners.metrics, |address| {
        management.bind_metrics(address)
    })?;
    if let Some(server) = bound {
        sockets.addresses.metrics = server.local_addr().ok();
        sockets.http.push((METRICS, server));
    }
    management.watch_certificates(parts.tls.iter().chain(&parts.https).cloned().collect());
    if let Some(acceptor) = &parts.tls {
        bind_amqps(settings, parts, acceptor, &mut sockets)?;
    }
    if let Some(acceptor) = &parts.https {
        let bound = listen::bind(MANAGEMENT_TLS, listeners.management_tls, |address| {
            management.bind_api_tls(address, acceptor.clone())
        })?;
        if let Some(server) = bound {
            sockets.addresses.management_tls = server.local_addr().ok();
            sockets.http.push((MANAGEMENT_TLS, server));
        }
    }
    Ok(sockets)
}

fn bind_amqps(
    settings: &Settings,
    parts: &LiveComponents,
    acceptor: &TlsAcceptor,
    sockets: &mut BoundListeners,
) -> Result<(), Failure> {
    let listeners = &settings.listeners;
    let handle = ListenerTls {
        acceptor: acceptor.clone(),
        login_from: wiring::login_from(settings),
    };
    let encrypted = |address: SocketAddr| {
        let (broker, authenticator) = (parts.broker.clone(), parts.authenticator.clone());
        let options = parts.amqp.clone();
        AmqpServer::bind_tls(address, broker, authenticator, options, handle.clone())
    };
    if let Some(server) = listen::bind(AMQPS, listeners.amqps, encrypted)? {
        sockets.addresses.amqps = server.local_addr().ok();
        sockets.amqp.push((AMQPS, server));
        let more = &listeners.additional_amqps;
        sockets.addresses.additional_amqps =
            bind_additional(ADDITIONAL_AMQPS, more, encrypted, &mut sockets.amqp)?;
    }
    Ok(())
}

/// Adds a server for each additional address of a listener, and returns the bound addresses.
fn bind_additional(
    key: &'static str,
    more: &[settings::Listen],
    open: impl Fn(SocketAddr) -> io::Result<AmqpServer>,
    servers: &mut Vec<(&'static str, AmqpServer)>,
) -> Result<Vec<SocketAddr>, Failure> {
    let mut addresses = Vec::new();
    for address in more {
        if let Some(server) = listen::bind(key, *address, &open)? {
            addresses.extend(server.local_addr().ok());
            servers.push((key, server));
        }
    }
    Ok(addresses)
}

/// The interval at which files are polled. Two consecutive polls must agree, so a change takes
/// effect well within a second. A poll costs a few system calls, and shares its timer's wake-up
/// with the broker's tasks.
const POLL_INTERVAL: Duration = TickGrid::IDLE_PERIOD;

/// Handles reloads until the node must stop. Returns the failure that caused the stop, or `None`
/// for a signal.
async fn run_until_stop(
    serving: &mut ListenerTasks,
    broker: &Broker,
    reload: &mut Reloader<'_>,
    signals: &mut Signals,
    api: &Management,
) -> Option<Failure> {
    let mut looks = tokio::time::interval(POLL_INTERVAL);
    let grid = broker.tick_grid();
    loop {
        tokio::select! {
            action = signals.next() => match action {
                SignalAction::Reload => reload.reload_all().await,
                SignalAction::Stop => return None,
            },
            () = api.stop_requested() => return None,
            asked = reload.next_request() => {
                reload.reload_all().await;
                // The requester may have disconnected.
                let _ = asked.send(());
            }
            _ = looks.tick() => {
                looks.reset_at(grid.next_spaced(POLL_INTERVAL));
                reload.poll().await;
            }
            why = broker.failed() => return Some(Failure::of_broker(why)),
            ended = serving.wait_for_failure() => return Some(ended),
        }
    }
}

/// Shuts down in order: the listeners and their connections, each closed with code 320, and then
/// the storage and the audit file.
async fn stop(
    serving: ListenerTasks,
    broker: &Broker,
    audit_file: Option<AuditFile>,
) -> Result<(), Failure> {
    // Stop deliveries, so that a message requeued by one client does not go to another that is
    // about to be closed.
    broker.stop_deliveries();
    serving.stop().await;
    let stopped = broker.shutdown().await;
    audit_outputs::close(audit_file).await;
    stopped.map_err(Failure::Close)
}

fn log_settings(loaded: &LoadedSettings) {
    let data_dir = loaded.settings.node.data_dir.display();
    let node = wiring::node_name(&loaded.settings);
    let commit = wiring::commit();
    tracing::info!(version = env!("CARGO_PKG_VERSION"), commit, node, %data_dir, "starting");
    for file in &loaded.files {
        tracing::info!(file = %file.display(), "read configuration file");
    }
    for settings::ChangedKey { key, value, origin } in &loaded.changed {
        tracing::info!(key, value, %origin, "setting differs from its default");
    }
    config_warnings::log(loaded);
}
