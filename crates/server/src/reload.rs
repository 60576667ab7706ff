//! Reloads the configuration, certificates and policy files while the broker runs.
//!
//! SIGHUP and the HTTP API call [`Reloader::reload_all`]. [`Reloader::poll`] runs periodically and
//! reloads the files that have changed. Each of the three kinds is validated as a whole, and is
//! applied either completely or not at all, except that policies wait for their virtual host. In a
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
mod debounce;
mod fingerprints;
mod live_keys;
mod missing_vhosts;

use std::path::{Path, PathBuf};

use amqp_server::LiveOptions;
use auth::Authenticator;
use bridge::Bridges;
use broker::Broker;
use broker::admin::{AuditScope, ReloadEvent};
use broker_core::Refusal;
use broker_core::audit::{Actor, Interface};
use broker_core::metadata::MetadataChange;
use management::ReloadRequests;
use settings::{BlankFile, LoadedSettings, PolicyFiles, Settings, SettingsError, Sources};
use tls::{TlsAcceptor, TlsError};
use tokio::sync::oneshot;

use crate::descriptors::DescriptorBudget;
use crate::failure::Failure;
use crate::links::{LinkFiles, link_files_fingerprint, read_link_files};
use crate::logging::LogLevel;
use crate::revisions::{FileRevisions, FileSet, Revision};
use crate::vhost_defaults::VhostDefaults;
use crate::{config_warnings, systemd, wiring};
use blank_files::{BlankFiles, removes_any};
use cluster_state::PendingFiles;
use debounce::ChangeDetector;
use fingerprints::{
    certificates_fingerprint, configuration_fingerprint, new_defaults_fingerprint,
    policies_fingerprint,
};
use live_keys::{is_live, merge_live};

const POLICIES_REFUSED: &str = "failed to apply the policy files; policies are unchanged";

/// The components of a running broker that accept new settings.
pub(crate) struct LiveComponents {
    pub(crate) level: LogLevel,
    pub(crate) authenticator: Authenticator,
    pub(crate) amqp: LiveOptions,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) https: Option<TlsAcceptor>,
    pub(crate) broker: Broker,
}

impl LiveComponents {
    /// Reloads the TLS files of both kinds of listener, or of neither.
    fn reload_tls(&self, settings: &Settings) -> Result<(), TlsError> {
        let amqps = self.tls.as_ref().zip(wiring::tls_options(settings));
        let https = self.https.as_ref().zip(wiring::https_options(settings));
        if let (Some(_), Some((_, options))) = (&amqps, &https) {
            TlsAcceptor::load(options)?;
        }
        for (acceptor, options) in amqps.into_iter().chain(https) {
            acceptor.reload(&options)?;
        }
        Ok(())
    }
}

/// The settings and policies in effect, and the state needed to reload them.
pub(crate) struct Reloader<'a> {
    sources: &'a Sources,
    settings: Settings,
    components: LiveComponents,
    requests: ReloadRequests,
    configuration: ChangeDetector,
    certificates: ChangeDetector,
    policies: ChangeDetector,
    /// The files of shovels and upstreams are reloaded as a part of the configuration.
    link_files: ChangeDetector,
    /// Files such as `shovels.yaml` that did not exist when the configuration was loaded.
    new_defaults: ChangeDetector,
    /// `None` until the links are started.
    links: Option<Bridges>,
    /// Whether the files of shovels and upstreams have been accepted since the start.
    has_accepted_links: bool,
    blank_files: BlankFiles,
    /// Whether the policy files must be read although they have not changed.
    are_policies_due: bool,
    vhost_defaults: VhostDefaults,
    /// Whether the configuration was last refused only because the TLS files were invalid.
    is_configuration_waiting_for_tls: bool,
    /// Policies that wait for a virtual host to be created or for the cluster to be upgraded, and
    /// the metadata version in which they were refused.
    pending_policies: Option<(PolicyFiles, u64)>,
    /// The policies that this node applied, and the last metadata version in which they were in
    /// effect.
    applied_policies: Option<(PolicyFiles, u64)>,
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
            policies: ChangeDetector::new(policies_fingerprint(&settings)),
            link_files: ChangeDetector::new(link_files_fingerprint(&settings)),
            new_defaults: ChangeDetector::new(new_defaults_fingerprint(sources, &settings)),
            links: None,
            has_accepted_links: false,
            blank_files: BlankFiles::new(loaded),
            are_policies_due: false,
            vhost_defaults: VhostDefaults::new(&settings.limits.vhost_defaults),
            settings,
            components,
            requests,
            is_configuration_waiting_for_tls: false,
            pending_policies: None,
            applied_policies: None,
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
    /// The policy files are invalid. The broker must not start without its policies, because it
    /// could drop messages that they would keep.
    pub(crate) async fn apply_initial(&mut self) -> Result<(), Failure> {
        self.vhost_defaults.apply(&self.components.broker).await;
        match read_policies(self.settings.policies.path.clone()).await {
            Ok(files) => {
                self.apply_policies(files).await;
                Ok(())
            }
            Err(error) => Err(Failure::Policies(error)),
        }
    }

    /// Reloads all files, whether or not they have changed.
    pub(crate) async fn reload_all(&mut self) {
        systemd::reloading();
        self.configuration
            .mark_read(configuration_fingerprint(self.sources));
        self.read_configuration();
        self.certificates
            .mark_read(certificates_fingerprint(&self.settings));
        self.read_certificates();
        self.policies
            .mark_read(policies_fingerprint(&self.settings));
        self.read_policies().await;
        self.apply_pending().await;
        systemd::ready();
    }

    /// Checks the files for changes, and reloads those that have changed.
    pub(crate) async fn poll(&mut self) {
        self.vhost_defaults.apply(&self.components.broker).await;
        let has_new_links = self
            .link_files
            .changed(link_files_fingerprint(&self.settings));
        let has_new_defaults = self
            .new_defaults
            .changed(new_defaults_fingerprint(self.sources, &self.settings));
        if self
            .configuration
            .changed(configuration_fingerprint(self.sources))
            || has_new_links
            || has_new_defaults
        {
            self.read_configuration();
        }
        if self
            .certificates
            .changed(certificates_fingerprint(&self.settings))
        {
            self.read_certificates();
            if self.is_configuration_waiting_for_tls {
                self.read_configuration();
            }
        }
        if self.policies.changed(policies_fingerprint(&self.settings)) || self.are_policies_due {
            self.read_policies().await;
        } else if let Some((files, version)) = self.pending_policies.take() {
            let now = self.components.broker.metadata().version();
            if now == version {
                self.pending_policies = Some((files, version))
            } else {
                self.apply_policies(files).await
            }
        } else {
            self.detect_policy_conflict();
        }
        self.apply_pending().await;
    }

    /// Reports an error if the policies have changed without a new revision, as they do by the files
    /// of a node of release 0.3.0.
    fn detect_policy_conflict(&mut self) {
        if self.revisions.differs(FileSet::Policies) {
            self.applied_policies = None;
            self.pending.superseded.insert(FileSet::Policies);
        }
        let Some((files, version)) = &mut self.applied_policies else {
            return;
        };
        let same = {
            let metadata = self.components.broker.metadata();
            if metadata.version() == *version {
                return;
            }
            *version = metadata.version();
            metadata.has_file_policies(&files.policies, &files.defaults)
        };
        if !same {
            self.applied_policies = None;
            // The revision is recorded before the policies change, possibly just now.
            if self.revisions.differs(FileSet::Policies) {
                return;
            }
            let fault =
                "another node has applied different policy files; give all nodes the same files";
            let summary = "this node's policy files are no longer in effect";
            self.report_policy_errors(summary, vec![fault.to_owned()]);
        }
    }

    fn read_configuration(&mut self) {
        self.is_configuration_waiting_for_tls = false;
        match settings::load(self.sources) {
            Ok(loaded) => self.apply_configuration(loaded),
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
        let emptied = self
            .blank_files
            .check_configuration(&self.settings, &loaded);
        if !emptied.is_empty() {
            return self.report_configuration_errors(emptied.into_iter());
        }
        let differing = settings::differing_keys(&self.settings, &loaded.settings);
        let (live, restart): (Vec<String>, Vec<String>) =
            differing.into_iter().partition(|key| is_live(key));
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
        let limits = wiring::flow_options(wanted, broker::memory_limit_bytes());
        let broker = &self.components.broker;
        if wanted.memory != self.settings.memory {
            broker.set_memory_limit(limits.memory_limit_bytes);
        }
        if wanted.disk != self.settings.disk {
            broker.set_disk_free_limit(limits.disk_free_limit_bytes);
        }
        if wanted.storage != self.settings.storage {
            broker.set_disk_limits(limits.store_limit_bytes, limits.temp_limit_bytes);
        }
    }

    fn read_certificates(&self) {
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
                tracing::error!(%error, "failed to reload the TLS certificates; keeping the previous ones");
                self.components
                    .broker
                    .emit_reload_event(ReloadEvent::CertificatesRefused, &error.to_string());
            }
        }
    }

    async fn read_policies(&mut self) {
        self.are_policies_due = false;
        match read_policies(self.settings.policies.path.clone()).await {
            Ok(files) => self.apply_policies(files).await,
            Err(error) => {
                self.pending_policies = None;
                let errors = error.errors.iter().map(ToString::to_string).collect();
                self.report_policy_errors(POLICIES_REFUSED, errors);
            }
        }
    }

    fn report_policy_errors(&self, summary: &str, errors: Vec<String>) {
        self.requests.update_status(|status| {
            status.policies.failures += 1;
            status.policies.faults.clone_from(&errors);
        });
        for fault in &errors {
            tracing::error!(fault, "{summary}");
        }
        self.components
            .broker
            .emit_reload_event(ReloadEvent::PoliciesRefused, &errors.join("; "));
    }

    async fn apply_policies(&mut self, files: PolicyFiles) {
        self.pending_policies = None;
        let (broker, set) = (self.components.broker.clone(), FileSet::Policies);
        let is_clustered = broker.cluster_node().is_some();
        if is_clustered && self.settings.policies.path.is_none() {
            return self.keep_policies_of_other_nodes(&files);
        }
        let accepted = self
            .blank_files
            .accept_policies(&files, &self.settings, &broker.metadata());
        if let Err(errors) = accepted {
            return self.report_policy_errors(POLICIES_REFUSED, errors);
        }
        let has_contents = files.files.len() > files.blank_files.len();
        if is_clustered && !has_contents && !self.revisions.has_files(set) {
            return self.keep_policies_of_other_nodes(&files);
        }
        self.applied_policies = None;
        let is_empty = files.policies.is_empty() && files.defaults.is_empty();
        let revision = if is_empty {
            Revision::empty()
        } else {
            Revision::of(&(&files.policies, &files.defaults))
        };
        let admission = self.revisions.admit(set, revision).await;
        let refusal = admission.as_ref().err().map(ToString::to_string);
        let is_admitted = self.pending.note(set, admission);
        self.report_superseded();
        if let Some(refusal) = refusal {
            return self.report_policy_errors(POLICIES_REFUSED, vec![refusal]);
        }
        if !is_admitted {
            return self
                .requests
                .update_status(|status| status.policies.faults.clear());
        }
        if is_empty && !removes_any(&files, &broker.metadata()) {
            return self.report_policies_loaded(&files);
        }
        let version = broker.metadata().version();
        let (applicable, missing) = missing_vhosts::split(&files, &broker.metadata());
        let replaced = match &applicable {
            Some(applicable) => replace_policies(&broker, applicable).await,
            None => Ok(()),
        };
        let waits = !missing.is_empty()
            || matches!(
                replaced,
                Err(Refusal::VhostNotFound { .. } | Refusal::UpgradeUnfinished { .. })
            );
        match replaced {
            Ok(()) if missing.is_empty() => {
                self.report_policies_loaded(&files);
                self.applied_policies = Some((files, broker.metadata().version()));
                return;
            }
            Ok(()) => {
                let held = match applicable {
                    Some(_) => "its policies will be applied when it is created",
                    None => "no policy is applied until it is created or its name is corrected",
                };
                let faults = missing.iter().map(|vhost| {
                    let name = vhost.as_str();
                    format!("the policy files refer to virtual host {name:?}, which does not exist; {held}")
                });
                self.report_policy_errors("some policies are not in effect", faults.collect());
            }
            Err(refusal) => self.report_policy_errors(POLICIES_REFUSED, vec![refusal.to_string()]),
        }
        if waits {
            self.pending_policies = Some((files, version));
        }
    }

    fn keep_policies_of_other_nodes(&mut self, files: &PolicyFiles) {
        self.applied_policies = None;
        self.revisions.set_own(FileSet::Policies, None);
        self.pending.superseded.remove(&FileSet::Policies);
        self.report_policies_loaded(files);
    }

    fn report_policies_loaded(&self, files: &PolicyFiles) {
        self.requests.update_status(|status| {
            status.policies.files = display_paths(&files.files);
            status.policies.loads += 1;
            status.policies.faults.clear();
        });
        config_warnings::log_policies(&self.components.broker.metadata());
        let files_shown = display_paths(&files.files).join(", ");
        self.components
            .broker
            .emit_reload_event(ReloadEvent::PoliciesReloaded, &files_shown);
    }
}

/// Makes these the file policies of the broker. Nothing is proposed if they are in effect already,
/// because a node that is cut off could otherwise undo a change when it is back.
async fn replace_policies(broker: &Broker, files: &PolicyFiles) -> Result<(), Refusal> {
    let change = MetadataChange::ReplaceFilePolicies {
        policies: files.policies.clone(),
        defaults: files.defaults.clone(),
    };
    if let Some(warning) = config_warnings::of_federation_keys(&change) {
        tracing::warn!("{warning}");
    }
    let is_in_effect = broker
        .metadata()
        .has_file_policies(&files.policies, &files.defaults);
    let changes = if is_in_effect {
        0
    } else {
        let scope = AuditScope::new(Actor::local(Interface::PolicyFile));
        scope.run(broker.apply(&change)).await?.events.len()
    };
    tracing::info!(
        policies = files.policies.len(),
        changes,
        "policy files applied"
    );
    Ok(())
}

fn display_paths(files: &[PathBuf]) -> Vec<String> {
    files
        .iter()
        .map(|file| file.display().to_string())
        .collect()
}

/// Reads the policy files on the blocking pool, because a network file system can stall.
async fn read_policies(path: Option<PathBuf>) -> Result<PolicyFiles, SettingsError> {
    let Some(path) = path else {
        return Ok(PolicyFiles::default());
    };
    let reading = tokio::task::spawn_blocking(move || settings::load_policies(&path));
    reading.await.unwrap_or_else(|join_error| {
        Err(SettingsError::unreadable(
            Path::new("policies.path"),
            join_error.to_string(),
        ))
    })
}

#[cfg(test)]
pub(crate) mod tests;
