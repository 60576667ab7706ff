//! Reads and applies the policy files, and reports where the broker differs from them afterwards.
//!
//! Drift is only reported. Undoing it at once would fight an operator who is handling an incident, so
//! the files are applied again only by a reload, a change of them, or a start.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use broker::admin::{AnnouncedMemory, AuditScope, ReloadEvent};
use broker_core::audit::{Actor, Interface};
use broker_core::desired_state::DesiredState;
use broker_core::metadata::FileOwner;
use management::{FileDifferences, PlannedFiles};
use settings::{Fingerprint, PolicyFiles, SettingsError};

use super::consent::{self, ConsentRequest};
use super::fingerprints::policies_fingerprint;
use super::policy_memory;
use super::policy_revision::{contents_of, revision_of};
use super::{Reloader, display_paths};
use crate::revisions::FileSet;
use crate::{config_warnings, links};

const REFUSED: &str = "failed to apply the policy files; policies are unchanged";

/// How often files that are not in effect are tried again although the metadata has not changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a periodic check, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 50;
/// How often a change is planned again because other files were applied meanwhile.
const ATTEMPTS_MAX: usize = 5;
/// The number of consequences that are logged for one change. The losses come first.
const CONSEQUENCES_LOGGED_MAX: usize = 100;

/// What has become of the last valid policy files.
pub(super) enum PolicyPhase {
    /// Nothing is to be done until they change.
    Idle,
    /// They wait for an external object, an upgrade, a majority or consent.
    Waiting(PolicyFiles, LastCheck, Option<ConsentRequest>),
    /// They have been applied. Has the fingerprint of their objects when drift was last determined.
    Applied(DesiredState, LastCheck, Option<u64>),
}

/// When the files were last compared with the broker.
pub(super) struct LastCheck {
    metadata_version: u64,
    ended: Instant,
    pause: Duration,
}

impl LastCheck {
    fn ending_now(metadata_version: u64, duration: Duration) -> Self {
        Self {
            metadata_version,
            ended: Instant::now(),
            pause: duration * PAUSE_FACTOR,
        }
    }

    fn is_outdated(&self, metadata_version: u64) -> bool {
        metadata_version != self.metadata_version && self.ended.elapsed() >= self.pause
    }
}

enum Outcome {
    /// Has the bindings that wait for an external exchange or queue.
    InEffect(Vec<String>),
    Superseded,
    AwaitsConsent(ConsentRequest, Vec<String>),
}

fn fingerprint_of(files: &[PathBuf]) -> Fingerprint {
    Fingerprint::of_files(files.iter().map(PathBuf::as_path))
}

impl Reloader<'_> {
    /// Reads the files if they have changed, and otherwise continues with the last ones.
    pub(super) async fn poll_policies(&mut self) {
        let has_new_passwords = self.passwords.changed(fingerprint_of(&self.password_files));
        if self.policies.changed(policies_fingerprint(&self.settings))
            || has_new_passwords
            || self.are_policies_due
        {
            return self.read_policies().await;
        }
        if self.revisions.differs(FileSet::Policies) {
            self.pending.superseded.insert(FileSet::Policies);
            return self.enter(PolicyPhase::Idle, FileDifferences::None).await;
        }
        let broker = &self.components.broker;
        let version = broker.metadata().version();
        match &self.policy_phase {
            PolicyPhase::Waiting(files, last, request) if !broker.is_cut_off() => {
                let is_accepted = request
                    .as_ref()
                    .is_some_and(|own| consent::answer(broker, &own.id()) == Some(true));
                if is_accepted
                    || last.is_outdated(version)
                    || last.ended.elapsed() >= RETRY_INTERVAL.max(last.pause)
                {
                    self.try_policies(files.clone(), true).await;
                }
            }
            PolicyPhase::Applied(_, last, _) if last.is_outdated(version) => {
                self.detect_drift(version).await
            }
            _ => {}
        }
    }

    async fn detect_drift(&mut self, version: u64) {
        let PolicyPhase::Applied(state, _, before) =
            std::mem::replace(&mut self.policy_phase, PolicyPhase::Idle)
        else {
            return;
        };
        let (broker, began) = (self.components.broker.clone(), Instant::now());
        let fingerprint = Some(state.fingerprint(&broker.metadata()));
        if fingerprint != before {
            let found = self
                .plan(&state)
                .await
                .map_or_else(|error| vec![error], |(files, _)| files.differences());
            if !self.revisions.differs(FileSet::Policies) {
                self.report_differences(if found.is_empty() {
                    FileDifferences::None
                } else {
                    FileDifferences::Drift(found)
                });
            }
        }
        self.policy_phase = PolicyPhase::Applied(
            state,
            LastCheck::ending_now(version, began.elapsed()),
            fingerprint,
        );
    }

    /// Reads the policy files and their passwords on the blocking pool, because a network file system can
    /// stall.
    async fn load_policies(&mut self) -> Result<PolicyFiles, SettingsError> {
        let Some(path) = self.settings.policies.path.clone() else {
            return Ok(PolicyFiles::default());
        };
        let broker = self.components.broker.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let _memory = policy_memory::reserve_reading(&broker, &path)
                .map_err(|why| SettingsError::not_loaded(&path, why))?;
            let mut files = links::load_policies(&path)?;
            let fingerprint = fingerprint_of(&files.password_files());
            let passwords = files.read_passwords();
            Ok((files, fingerprint, passwords))
        });
        let unreadable = |error: tokio::task::JoinError| {
            SettingsError::unreadable(Path::new("policies.path"), error.to_string())
        };
        let (files, fingerprint, passwords) = reading.await.map_err(unreadable).flatten()?;
        self.password_files = files.password_files();
        self.passwords.mark_read(fingerprint);
        passwords.map(|()| files)
    }

    /// Applies the policy files at startup.
    ///
    /// # Errors
    /// They are invalid. The broker must not start without its policies, because it could drop messages
    /// that they would keep. It may start with those that it has stored, if the settings say so.
    pub(super) async fn read_initial_policies(&mut self) -> Result<(), SettingsError> {
        let files = match self.load_policies().await {
            Ok(files) => files,
            Err(error) if self.may_start_with_last_good() => {
                self.report_invalid_files(&error).await;
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.apply_policies(files).await;
        Ok(())
    }

    fn may_start_with_last_good(&self) -> bool {
        let has_history = self.revisions.has_history(FileSet::Policies);
        let metadata = self.components.broker.metadata();
        self.settings.policies.start_with_last_good
            && (has_history
                || metadata.file_objects(FileOwner::Broker).next().is_some()
                || DesiredState::default().removes_any(&metadata))
    }

    pub(super) async fn read_policies(&mut self) {
        self.are_policies_due = false;
        match self.load_policies().await {
            Ok(files) => self.apply_policies(files).await,
            Err(error) => self.report_invalid_files(&error).await,
        }
    }

    async fn report_invalid_files(&mut self, error: &SettingsError) {
        self.enter(PolicyPhase::Idle, FileDifferences::None).await;
        let errors = error.errors.iter().map(ToString::to_string);
        self.report_policy_errors(REFUSED, errors.collect());
    }

    /// Applies files that have just been read, if the cluster admits them.
    async fn apply_policies(&mut self, files: PolicyFiles) {
        config_warnings::log_policy_files(&files);
        match self.admit_policies(&files).await {
            Ok(true) => self.try_policies(files, false).await,
            Ok(false) => self.enter(PolicyPhase::Idle, FileDifferences::None).await,
            Err(errors) => {
                self.enter(PolicyPhase::Idle, FileDifferences::None).await;
                self.report_policy_errors(REFUSED, errors);
            }
        }
    }

    /// Returns whether the files are to be applied. If not, it has reported why.
    async fn admit_policies(&mut self, files: &PolicyFiles) -> Result<bool, Vec<String>> {
        let (broker, set) = (self.components.broker.clone(), FileSet::Policies);
        let is_clustered = broker.cluster_node().is_some();
        let mut has_files = self.settings.policies.path.is_some();
        if has_files || !is_clustered {
            self.blank_files
                .accept_policies(files, &self.settings, &broker.metadata())?;
            has_files =
                files.files.len() > files.blank_files.len() || self.revisions.has_files(set);
        }
        if is_clustered && !has_files {
            // The policies of other nodes stay.
            self.revisions.set_own(set, None);
            self.pending.superseded.remove(&set);
            self.report_policies_loaded(files);
            return Ok(false);
        }
        let admission = self.revisions.admit(set, contents_of(files)).await;
        self.pending.note(set, admission.clone());
        self.report_superseded();
        let is_admitted = admission.map_err(|refusal| vec![refusal.to_string()])?;
        if !is_admitted {
            self.requests
                .update_status(|status| status.policies.faults.clear());
        }
        Ok(is_admitted)
    }

    /// Applies admitted files. A retry reports only what has changed.
    async fn try_policies(&mut self, files: PolicyFiles, is_retry: bool) {
        let broker = self.components.broker.clone();
        let version = broker.metadata().version();
        let (mut planning, mut faults) = (Duration::ZERO, Vec::new());
        let outcome = self.apply_state(&files, &mut planning).await;
        let last = LastCheck::ending_now(version, planning);
        let (mut summary, mut request, mut differences) = (
            "some policies are not in effect",
            None,
            FileDifferences::None,
        );
        match outcome {
            Ok(Outcome::Superseded) => return self.enter(PolicyPhase::Idle, differences).await,
            Ok(Outcome::InEffect(waiting)) if waiting.is_empty() => {
                consent::withdraw(&broker, "").await;
                self.policy_phase = PolicyPhase::Applied(files.state.clone(), last, None);
                self.report_differences(differences);
                if !files.files.is_empty() {
                    self.detect_drift(version).await;
                }
                return self.report_policies_loaded(&files);
            }
            Ok(Outcome::InEffect(waiting)) => {
                faults.extend(waiting);
            }
            Ok(Outcome::AwaitsConsent(own, losses)) => {
                differences = FileDifferences::AwaitingConsent {
                    id: own.id(),
                    losses,
                };
                request = Some(own);
            }
            Err(error) => (summary, faults) = (REFUSED, vec![error]),
        }
        self.enter(PolicyPhase::Waiting(files, last, request), differences)
            .await;
        let mut is_new = !is_retry;
        self.requests.update_status(|status| {
            is_new |= status.policies.faults != faults;
            status.policies.faults.clone_from(&faults);
        });
        if is_new && !faults.is_empty() {
            self.report_policy_errors(summary, faults);
        }
    }

    /// Proposes nothing if the state is in effect already, because a node that is cut off could otherwise
    /// undo a change when it is back. Sets `planning` to the time that a plan takes.
    async fn apply_state(
        &mut self,
        files: &PolicyFiles,
        planning: &mut Duration,
    ) -> Result<Outcome, String> {
        let (broker, state) = (self.components.broker.clone(), &files.state);
        // This spares a node without files the copy of the metadata.
        if files.files.is_empty() && !state.removes_any(&broker.metadata()) {
            return Ok(Outcome::InEffect(Vec::new()));
        }
        for _ in 0..ATTEMPTS_MAX {
            let began = Instant::now();
            let planned = self.plan(state).await;
            *planning = began.elapsed();
            let (planned, _memory) = planned?;
            let mut changes = 0;
            if planned.plan.change.is_some() {
                if let Some(outcome) = self.obstacle(files, &planned).await? {
                    return Ok(outcome);
                }
                let scope = AuditScope::new(Actor::local(Interface::PolicyFile));
                changes = scope
                    .run(planned.apply(&broker, None))
                    .await
                    .map_err(|refusal| refusal.to_string())?;
                if changes == 0 {
                    continue;
                }
                for own in planned.consequences.iter().take(CONSEQUENCES_LOGGED_MAX) {
                    tracing::warn!(detail = own.text, "a consequence of the policy files");
                }
            }
            if changes > 0 || !state.is_empty() {
                tracing::info!(
                    policies = state.policies.len(),
                    changes,
                    "policy files applied"
                );
            }
            let waiting = planned.plan.waiting.iter().map(ToString::to_string);
            return Ok(Outcome::InEffect(waiting.collect()));
        }
        Err("other policy files are being applied, or a queue to be pruned is in use; this node tries again".to_owned())
    }

    /// Returns why a planned change must not be proposed now.
    async fn obstacle(
        &self,
        files: &PolicyFiles,
        planned: &PlannedFiles,
    ) -> Result<Option<Outcome>, String> {
        // Later files are recorded before they are applied, so a plan that would undo them ends here.
        if self.revisions.differs(FileSet::Policies) {
            return Ok(Some(Outcome::Superseded));
        }
        if planned.unaccepted.is_empty() {
            return Ok(None);
        }
        let request = ConsentRequest::new(
            &revision_of(files),
            planned.unaccepted.clone(),
            self.consent_request(),
        );
        let is_accepted = consent::ask(&self.components.broker, &request.id())
            .await
            .map_err(|refusal| refusal.to_string())?;
        Ok((!is_accepted).then(|| Outcome::AwaitsConsent(request, planned.unaccepted_texts())))
    }

    fn consent_request(&self) -> Option<&ConsentRequest> {
        match &self.policy_phase {
            PolicyPhase::Waiting(_, _, request) => request.as_ref(),
            _ => None,
        }
    }

    async fn plan(&self, state: &DesiredState) -> Result<(PlannedFiles, AnnouncedMemory), String> {
        let (broker, state) = (self.components.broker.clone(), state.clone());
        let planning = tokio::task::spawn_blocking(move || {
            let bytes = policy_memory::plan_bytes(&state, &broker.metadata());
            let memory = policy_memory::reserve(&broker, "applying the policy files", bytes)?;
            let planned = PlannedFiles::new(&broker, &state, FileOwner::Broker);
            Ok((planned.map_err(|error| error.to_string())?, memory))
        });
        planning.await.map_err(|error| error.to_string())?
    }

    /// Changes the phase, and withdraws a request for consent that no longer applies.
    async fn enter(&mut self, phase: PolicyPhase, differences: FileDifferences) {
        let before = self.consent_request().map(ConsentRequest::id);
        self.policy_phase = phase;
        if let Some(id) =
            before.filter(|id| self.consent_request().is_none_or(|own| own.id() != *id))
        {
            consent::withdraw(&self.components.broker, &id).await;
        }
        self.report_differences(differences);
    }

    fn report_differences(&self, differences: FileDifferences) {
        use FileDifferences::{AwaitingConsent, Drift};
        match (
            self.requests.set_differences(differences.clone()),
            &differences,
        ) {
            (AwaitingConsent { id: before, .. }, AwaitingConsent { id, .. }) if before == *id => {}
            (_, AwaitingConsent { id, losses }) => tracing::warn!(
                loss = losses.first(),
                losses = losses.len(),
                "the policy files are not applied, because that would destroy stored messages; correct \
                 them, or run `sluicectl policy accept {id}`"
            ),
            (before, Drift(found)) if before != differences => {
                tracing::warn!(
                    difference = found.first(),
                    differences = found.len(),
                    "the broker differs from its policy files"
                );
            }
            _ => {}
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
