//! Reloads the configuration, certificates and policy files while the broker runs.
//!
//! SIGHUP and the HTTP API call [`Reloader::reload_all`]. [`Reloader::poll`] runs periodically and
//! reloads the files that have changed. Each kind, and each set of policy files, is validated as a
//! whole, and is applied either completely or not at all. In a
//! cluster, `revisions` decides whether files may be applied.
//!
//! A *live* setting is one that can change at run time (see [`live_keys`]). Those that concern
//! connections apply to clients that connect afterwards. Changes to all other settings are reported
//! as requiring a restart.
//!
//! The status is updated before the outcome is logged or announced, so that a client which reacts
//! to the log line or the event finds the same outcome in the HTTP API and the metrics.

mod blank_files;
mod cluster_state;
mod consent;
mod debounce;
mod fingerprints;
mod live_keys;
mod policies;
mod policy_memory;
mod policy_revision;
mod policy_sets;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use amqp_server::LiveOptions;
use auth::Authenticator;
use bridge::Bridges;
use broker::Broker;
use broker::admin::ReloadEvent;
use management::ReloadRequests;
use settings::{BlankFile, Fingerprint, LoadedSettings, Settings, Sources};
use tls::{TlsAcceptor, TlsError};
use tokio::sync::oneshot;

use crate::descriptors::DescriptorBudget;
use crate::failure::Failure;
use crate::link_tls::LinkTls;
use crate::links::{LinkFiles, link_files_fingerprint, read_link_files};
use crate::logging::LogLevel;
use crate::revisions::{FileRevisions, FileSet};
use crate::vhost_defaults::VhostDefaults;
use crate::{config_warnings, systemd, wiring};
use blank_files::BlankFiles;
use cluster_state::PendingFiles;
use debounce::ChangeDetector;
use fingerprints::{
    certificates_fingerprint, configuration_fingerprint, new_defaults_fingerprint,
    policies_fingerprint, secret_files_fingerprint,
};
use live_keys::{is_live, merge_live};
use policies::{SetPass, SetState};
use policy_sets::Scope;

/// How soon a refused certificate of cluster links is tried again. It may not have been valid yet.
const CERTIFICATE_RETRY_DELAY: Duration = Duration::from_secs(60);
/// How often the memory limit is read. That takes several files of each control group, and on every
/// poll it would be much of what an idle node does.
const MEMORY_LIMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The components of a running broker that accept new settings.
pub(crate) struct LiveComponents {
    pub(crate) level: LogLevel,
    pub(crate) authenticator: Authenticator,
    pub(crate) amqp: LiveOptions,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) https: Option<TlsAcceptor>,
    pub(crate) link_tls: Option<LinkTls>,
    pub(crate) broker: Broker,
}

impl LiveComponents {
    /// Reloads the TLS files of both kinds of listener and of the cluster links, or of none.
    fn reload_tls(&self, settings: &Settings) -> Result<(), TlsError> {
        let amqps = self.tls.as_ref().zip(wiring::tls_options(settings));
        let https = self.https.as_ref().zip(wiring::https_options(settings));
        if let (Some(_), Some((_, options))) = (&amqps, &https) {
            TlsAcceptor::load(options)?;
        }
        let links = match self.link_tls.as_ref().zip(wiring::tls_options(settings)) {
            Some((link_tls, options)) => Some((link_tls, link_tls.read(options)?)),
            None => None,
        };
        for (acceptor, options) in amqps.into_iter().chain(https) {
            acceptor.reload(&options)?;
        }
        if let Some((link_tls, credentials)) = links {
            link_tls.set(credentials);
        }
        Ok(())
    }
}

/// The settings and policies in effect, and the state needed to reload them.
pub(crate) struct Reloader<'a> {
    sources: &'a Sources,
    settings: Settings,
    /// The memory that the process may use.
    memory_bytes: Option<u64>,
    memory_read_at: Instant,
    components: LiveComponents,
    requests: ReloadRequests,
    configuration: ChangeDetector,
    certificates: ChangeDetector,
    certificates_refused_at: Option<Instant>,
    policies: ChangeDetector,
    /// The files of shovels and upstreams are reloaded as a part of the configuration.
    link_files: ChangeDetector,
    /// Files such as `shovels.yaml` that did not exist when the configuration was loaded.
    new_defaults: ChangeDetector,
    secret_files: ChangeDetector,
    /// `None` until the links are started.
    links: Option<Bridges>,
    /// Whether the files of shovels and upstreams have been accepted since the start.
    has_accepted_links: bool,
    blank_files: BlankFiles,
    /// Whether the policy files must be read although they have not changed.
    are_policies_due: bool,
    /// Whether the last reload of all files found definitions that only a start imports.
    has_new_definitions: bool,
    vhost_defaults: VhostDefaults,
    /// Whether the configuration was last refused only because the TLS files were invalid.
    is_configuration_waiting_for_tls: bool,
    /// Every set of policy files that this run has known. The first is the one without a name.
    sets: Vec<SetState>,
    /// It is empty between the passes over `sets`.
    set_pass: SetPass,
    /// The files with the passwords of the users in the policy files.
    password_files: Vec<PathBuf>,
    passwords: ChangeDetector,
    revisions: FileRevisions,
    pending: PendingFiles,
}

impl<'a> Reloader<'a> {
    /// Starts from the settings that the broker was started with.
    pub(crate) fn new(
        sources: &'a Sources,
        loaded: &LoadedSettings,
        components: LiveComponents,
        requests: ReloadRequests,
        revisions: FileRevisions,
    ) -> Self {
        let settings = loaded.settings.clone();
        requests.update_status(|status| {
            status.configuration.files = display_paths(&loaded.files);
            status.configuration.loads = 1;
        });
        Self {
            sources,
            configuration: ChangeDetector::new(configuration_fingerprint(sources)),
            certificates: ChangeDetector::new(certificates_fingerprint(&settings)),
            certificates_refused_at: None,
            policies: ChangeDetector::new(policies_fingerprint(&settings)),
            link_files: ChangeDetector::new(link_files_fingerprint(&settings)),
            new_defaults: ChangeDetector::new(new_defaults_fingerprint(sources, &settings)),
            secret_files: ChangeDetector::new(secret_files_fingerprint(&settings)),
            links: None,
            has_accepted_links: false,
            blank_files: BlankFiles::new(loaded),
            are_policies_due: false,
            set_pass: SetPass::default(),
            has_new_definitions: false,
            vhost_defaults: VhostDefaults::new(&settings.limits.vhost_defaults),
            settings,
            memory_bytes: broker::memory_limit_bytes(),
            memory_read_at: Instant::now(),
            sets: vec![SetState::new(&components.broker, None)],
            components,
            requests,
            is_configuration_waiting_for_tls: false,
            password_files: Vec::new(),
            passwords: ChangeDetector::new(Fingerprint::default()),
            revisions,
            pending: PendingFiles::new(),
        }
    }

    /// Returns the settings in effect.
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sets the links that receive the shovels and upstreams of each reload. Reports a blank file
    /// whose links the start has kept.
    pub(crate) async fn set_links(&mut self, links: Bridges) {
        self.links = Some(links);
        match self.read_links(&self.settings, self.blank_files.of_configuration()) {
            Ok(files) => self.accept_links(files),
            Err(errors) => self.report_configuration_errors(errors.into_iter()),
        }
        self.apply_pending().await;
    }

    /// Reads the files of shovels and upstreams. A blank one is an error while it has links.
    /// So is a blank file of the configuration, until the links have been accepted once.
    fn read_links(
        &self,
        settings: &Settings,
        blank_configuration: &[BlankFile],
    ) -> Result<LinkFiles, Vec<String>> {
        let blank_configuration = if self.has_accepted_links {
            &[][..]
        } else {
            blank_configuration
        };
        let files = match read_link_files(settings, blank_configuration) {
            Ok(files) => files,
            Err(error) => return Err(error.errors.iter().map(ToString::to_string).collect()),
        };
        let mut errors = Vec::new();
        for (component, file) in &files.blank {
            let links = self.links.as_ref();
            if links.is_some_and(|links| links.has_file_parameters(component)) {
                errors.push(file.to_string());
            }
        }
        errors.dedup();
        if errors.is_empty() {
            Ok(files)
        } else {
            Err(errors)
        }
    }

    fn accept_links(&mut self, files: LinkFiles) {
        self.pending.links = files;
        self.pending.due.insert(FileSet::Links);
        self.has_accepted_links = true;
    }

    /// Waits for a reload request from the HTTP API. This method is cancel safe.
    pub(crate) async fn next_request(&mut self) -> oneshot::Sender<()> {
        self.requests.next().await
    }

    /// Applies the vhost defaults and the policy files at startup.
    ///
    /// # Errors
    /// The policy files are invalid.
    pub(crate) async fn apply_initial(&mut self) -> Result<(), Failure> {
        self.vhost_defaults.apply(&self.components.broker).await;
        self.read_initial_policies()
            .await
            .map_err(Failure::Policies)
    }

    /// Reloads all files, whether or not they have changed.
    pub(crate) async fn reload_all(&mut self) {
        systemd::reloading();
        self.has_new_definitions = self.have_definitions_changed().await;
        self.configuration
            .mark_read(configuration_fingerprint(self.sources));
        self.read_configuration();
        self.certificates
            .mark_read(certificates_fingerprint(&self.settings));
        self.read_certificates();
        self.policies
            .mark_read(policies_fingerprint(&self.settings));
        self.read_policies(Scope::All).await;
        self.apply_pending().await;
        systemd::ready();
    }

    /// Checks the files for changes, and reloads those that have changed.
    pub(crate) async fn poll(&mut self) {
        self.follow_memory_limit();
        self.vhost_defaults.apply(&self.components.broker).await;
        let has_new_links = self
            .link_files
            .changed(link_files_fingerprint(&self.settings));
        let has_new_secrets = self
            .secret_files
            .changed(secret_files_fingerprint(&self.settings));
        let has_new_defaults = self
            .new_defaults
            .changed(new_defaults_fingerprint(self.sources, &self.settings));
        if self
            .configuration
            .changed(configuration_fingerprint(self.sources))
            || has_new_links
            || has_new_defaults
            || has_new_secrets
        {
            self.read_configuration();
        }
        if self
            .certificates
            .changed(certificates_fingerprint(&self.settings))
            || self.is_certificate_retry_due()
        {
            self.read_certificates();
            if self.is_configuration_waiting_for_tls {
                self.read_configuration();
            }
        }
        self.poll_policies().await;
        self.apply_pending().await;
    }

    fn read_configuration(&mut self) {
        self.is_configuration_waiting_for_tls = false;
        match settings::load(self.sources) {
            Ok(loaded) if loaded.security_errors().is_empty() => self.apply_configuration(loaded),
            Ok(loaded) => self.report_configuration_errors(loaded.security_errors().into_iter()),
            Err(error) => {
                self.report_configuration_errors(error.errors.iter().map(ToString::to_string))
            }
        }
    }

    fn report_configuration_errors(&self, errors: impl Iterator<Item = String>) {
        let errors: Vec<String> = errors.collect();
        self.requests.update_status(|status| {
            status.configuration.failures += 1;
            status.configuration.faults.clone_from(&errors);
        });
        for fault in &errors {
            tracing::error!(
                fault,
                "failed to reload the configuration; keeping the previous one"
            );
        }
        self.components
            .broker
            .emit_reload_event(ReloadEvent::ConfigurationRefused, &errors.join("; "));
    }

    fn apply_configuration(&mut self, loaded: LoadedSettings) {
        let emptied = self.blank_files.check_configuration(&loaded);
        if !emptied.is_empty() {
            return self.report_configuration_errors(emptied.into_iter());
        }
        let differing = settings::differing_keys(&self.settings, &loaded.settings);
        let (live, mut restart): (Vec<String>, Vec<String>) =
            differing.into_iter().partition(|key| is_live(key));
        if self.has_new_definitions
            && loaded.settings.definitions.path == self.settings.definitions.path
        {
            restart.push("definitions.path".to_owned());
        }
        let wanted = merge_live(&self.settings, &loaded.settings);
        // Run the steps that can fail before changing anything else.
        if wanted.shovels == self.settings.shovels && wanted.federation == self.settings.federation
        {
            self.link_files.mark_read(link_files_fingerprint(&wanted));
        }
        let link_files = match self.read_links(&wanted, &loaded.blank_files) {
            Ok(files) => files,
            Err(errors) => return self.report_configuration_errors(errors.into_iter()),
        };
        if let Err(error) = self.components.reload_tls(&wanted) {
            self.certificates_refused_at = Some(Instant::now());
            self.is_configuration_waiting_for_tls = true;
            return self.report_configuration_errors(std::iter::once(error.to_string()));
        }
        if let Err(error) = self.components.level.set(&wanted.log.level) {
            return self.report_configuration_errors(std::iter::once(error.to_string()));
        }
        self.components
            .authenticator
            .set_policy(wiring::auth_policy(&wanted));
        let amqp = DescriptorBudget::of_process().limit_amqp(wiring::amqp_options(&wanted));
        self.components.amqp.set(amqp);
        self.pending.due.insert(FileSet::Defaults);
        self.set_alarm_limits(&wanted);
        self.components
            .broker
            .set_flow_policy(wiring::flow_policy(&wanted));
        self.components
            .broker
            .set_shared_settings(settings::shared_values(&wanted));
        self.accept_links(link_files);
        self.are_policies_due |= self.blank_files.set_configuration(&loaded);
        self.requests.set_settings(wiring::masked(&wanted));
        self.settings = wanted;
        self.requests.update_status(|status| {
            status.configuration.files = display_paths(&loaded.files);
            status.configuration.loads += 1;
            status.configuration.faults.clear();
            status.certificate_faults.clear();
            status.restart_needed.clone_from(&restart);
        });
        config_warnings::log(&loaded);
        tracing::info!(
            log_level = self.settings.log.level,
            changed = live.join(", "),
            "configuration reloaded"
        );
        self.components
            .broker
            .emit_reload_event(ReloadEvent::ConfigurationReloaded, &live.join(", "));
        if !restart.is_empty() {
            tracing::warn!(
                keys = restart.join(", "),
                "some changed settings take effect only after a restart"
            );
        }
    }

    /// Applies changed alarm thresholds and disk limits immediately.
    fn set_alarm_limits(&self, wanted: &Settings) {
        let limits = wiring::flow_options(wanted, self.memory_bytes);
        let broker = &self.components.broker;
        if wanted.memory != self.settings.memory {
            crate::config_warnings::log_replaced_watermark(wanted, self.memory_bytes);
            broker.set_memory_limit(limits.memory_limit_bytes);
        }
        if wanted.disk != self.settings.disk {
            broker.set_disk_free_limit(limits.disk_free_limit_bytes);
        }
        if wanted.storage != self.settings.storage {
            broker.set_disk_limits(limits.store_limit_bytes, limits.temp_limit_bytes);
        }
    }

    /// Scales the relative thresholds when the container's memory limit is changed in place.
    fn follow_memory_limit(&mut self) {
        if self.memory_read_at.elapsed() < MEMORY_LIMIT_INTERVAL {
            return;
        }
        self.memory_read_at = Instant::now();
        let memory_bytes = broker::memory_limit_bytes();
        if memory_bytes.is_none() || memory_bytes == self.memory_bytes {
            return;
        }
        let before = wiring::flow_options(&self.settings, self.memory_bytes);
        let after = wiring::flow_options(&self.settings, memory_bytes);
        self.memory_bytes = memory_bytes;
        let (broker, watermark_bytes) = (&self.components.broker, after.memory_limit_bytes);
        tracing::info!(
            memory_bytes,
            watermark_bytes,
            "the memory limit has changed"
        );
        if watermark_bytes != before.memory_limit_bytes {
            crate::config_warnings::log_replaced_watermark(&self.settings, memory_bytes);
            crate::allocator::tune(watermark_bytes);
            broker.rescale_memory_limit(before.memory_limit_bytes, watermark_bytes);
        }
        if after.disk_free_limit_bytes != before.disk_free_limit_bytes {
            broker.set_disk_free_limit(after.disk_free_limit_bytes);
        }
    }

    fn is_certificate_retry_due(&self) -> bool {
        let is_due = |at: Instant| at.elapsed() >= CERTIFICATE_RETRY_DELAY;
        self.components.link_tls.is_some() && self.certificates_refused_at.is_some_and(is_due)
    }

    fn read_certificates(&mut self) {
        self.certificates_refused_at = None;
        if self.components.tls.is_none() && self.components.https.is_none() {
            return;
        }
        match self.components.reload_tls(&self.settings) {
            Ok(()) => {
                self.requests
                    .update_status(|status| status.certificate_faults.clear());
                tracing::info!("certificates reloaded");
                self.components
                    .broker
                    .emit_reload_event(ReloadEvent::CertificatesReloaded, "");
            }
            Err(error) => {
                self.requests.update_status(|status| {
                    status.configuration.failures += 1;
                    status.certificate_faults = vec![error.to_string()];
                });
                self.certificates_refused_at = Some(Instant::now());
                tracing::error!(%error, "failed to reload the TLS certificates; keeping the previous ones");
                self.components
                    .broker
                    .emit_reload_event(ReloadEvent::CertificatesRefused, &error.to_string());
            }
        }
    }
}

fn display_paths(files: &[PathBuf]) -> Vec<String> {
    files
        .iter()
        .map(|file| file.display().to_string())
        .collect()
}

#[cfg(test)]
pub(crate) mod tests;
