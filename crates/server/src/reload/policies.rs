//! Applies one set of policy files, and reports where the broker differs from it afterwards. `at` is the
//! position of that set in `Reloader::sets`.
//!
//! Drift is only reported. Undoing it at once would fight an operator who is handling an incident, so
//! the files are applied again only by a reload, a change of them, or a start.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use broker::Broker;
use broker::admin::{AnnouncedMemory, AuditScope, ReloadEvent};
use broker_core::audit::{Actor, Interface};
use broker_core::desired_state::{DesiredState, PlanningCache};
use broker_core::metadata::{FileOwner, SetName};
use management::{FileDifferences, PlannedFiles, UnchangedFiles};
use settings::{BlankFile, PolicyFiles};

use super::consent::{self, ConsentRequest};
use super::policy_memory;
use super::policy_revision::revision_of;
use super::{Reloader, display_paths};
use crate::config_warnings;
use crate::revisions::{FileRevisions, FileSet};

pub(super) const REFUSED: &str = "failed to apply the policy files; policies are unchanged";

/// How often files that are not in effect are tried again although the metadata has not changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a periodic check, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 50;
/// How often a change is planned again because other files were applied meanwhile.
const ATTEMPTS_MAX: usize = 5;
/// The number of consequences that are logged for one change. The losses come first.
const CONSEQUENCES_LOGGED_MAX: usize = 100;

/// What the sets share during one pass over them.
#[derive(Default)]
pub(super) struct SetPass {
    cache: PlanningCache,
    /// The version of the metadata whose policies have had their warnings logged.
    warned_version: Option<u64>,
}

/// What this node knows about a set of policy files.
pub(super) struct SetState {
    pub(super) name: Option<SetName>,
    pub(super) phase: PolicyPhase,
    pub(super) revisions: FileRevisions,
    /// Whether it is due again as soon as the cluster has its revision.
    pub(super) was_superseded: bool,
    /// The files that were blank when it was last accepted.
    pub(super) placeholders: Vec<BlankFile>,
    /// The files from which it was last loaded.
    paths: Vec<PathBuf>,
    faults: Vec<String>,
    differences: FileDifferences,
}

impl SetState {
    pub(super) fn new(broker: &Broker, name: Option<SetName>) -> Self {
        Self {
            revisions: FileRevisions::of_policy_set(broker.clone(), name.clone()),
            name,
            phase: PolicyPhase::Idle,
            was_superseded: false,
            placeholders: Vec::new(),
            paths: Vec::new(),
            faults: Vec::new(),
            differences: FileDifferences::None,
        }
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.revisions.differs(FileSet::Policies)
    }

    fn consent_request(&self) -> Option<&ConsentRequest> {
        match &self.phase {
            PolicyPhase::Waiting(_, _, request) => request.as_ref(),
            _ => None,
        }
    }

    /// Says which set a sentence is about, if it has a name.
    fn label(&self, text: &str) -> String {
        match &self.name {
            Some(name) => format!("set '{name}': {text}"),
            None => text.to_owned(),
        }
    }
}

/// What has become of the last valid files of a set.
pub(super) enum PolicyPhase {
    /// Nothing is to be done until they change.
    Idle,
    /// They wait for an external object, an upgrade, a majority or consent.
    Waiting(PolicyFiles, LastCheck, Option<ConsentRequest>),
    /// They have been applied. Has the fingerprint of their objects when drift was last determined.
    Applied(PolicyFiles, LastCheck, Option<u64>),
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

impl Reloader<'_> {
    /// Continues with the last files of a set that is not superseded.
    pub(super) async fn poll_set(&mut self, at: usize) {
        let broker = &self.components.broker;
        let version = broker.metadata().version();
        match &self.sets[at].phase {
            PolicyPhase::Waiting(files, last, request) if !broker.is_cut_off() => {
                let is_accepted = request
                    .as_ref()
                    .is_some_and(|own| consent::answer(broker, &own.id()) == Some(true));
                if is_accepted
                    || last.is_outdated(version)
                    || last.ended.elapsed() >= RETRY_INTERVAL.max(last.pause)
                {
                    self.try_policies(at, files.clone(), true).await;
                }
            }
            PolicyPhase::Applied(_, last, _) if last.is_outdated(version) => {
                self.detect_drift(at, version).await
            }
            _ => {}
        }
    }

    async fn detect_drift(&mut self, at: usize, version: u64) {
        let PolicyPhase::Applied(files, _, before) =
            std::mem::replace(&mut self.sets[at].phase, PolicyPhase::Idle)
        else {
            return;
        };
        let (broker, began) = (self.components.broker.clone(), Instant::now());
        let has_path = self.settings.policies.path.is_some();
        self.set_pass.cache.forget_outdated(broker.metadata());
        let fingerprint = (has_path && self.needs_plan(&files)).then(|| {
            files
                .state
                .fingerprint(&broker.metadata(), &mut self.set_pass.cache)
        });
        if fingerprint != before {
            let planned = self.plan(&files.state).await;
            if !self.sets[at].is_superseded() {
                let found = match planned {
                    Ok((planned, _memory)) => {
                        self.complete_records(&planned).await;
                        planned.differences()
                    }
                    Err(error) => vec![error],
                };
                let found = Vec::from_iter(found.iter().map(|text| self.sets[at].label(text)));
                let differences = if found.is_empty() {
                    FileDifferences::None
                } else {
                    FileDifferences::Drift(found)
                };
                self.report_differences(at, differences);
            }
        }
        let last = LastCheck::ending_now(version, began.elapsed());
        self.sets[at].phase = PolicyPhase::Applied(files, last, fingerprint);
    }

    /// Records the entries that could not be recorded when the files were applied, as during an upgrade.
    async fn complete_records(&self, planned: &PlannedFiles) {
        let broker = &self.components.broker;
        if planned.plan.changes_only_records()
            && !broker.is_cut_off()
            && let Err(refusal) = planned.apply(broker, None).await
        {
            tracing::debug!(%refusal, "failed to record the entries of the policy files; the next reload records them");
        }
    }

    /// A set that has and had nothing is spared the copy of the metadata.
    fn needs_plan(&self, files: &PolicyFiles) -> bool {
        let (set, metadata) = (
            files.state.set_id(FileOwner::Broker),
            self.components.broker.metadata(),
        );
        !files.files.is_empty()
            || metadata.broker_sets().contains_key(&set.name)
            || !metadata.objects_of_set(&set).is_empty()
    }

    /// Applies admitted files. A retry reports only what has changed.
    pub(super) async fn try_policies(&mut self, at: usize, files: PolicyFiles, is_retry: bool) {
        let broker = self.components.broker.clone();
        let version = broker.metadata().version();
        let (mut planning, mut faults) = (Duration::ZERO, Vec::new());
        let outcome = self.apply_state(at, &files, &mut planning).await;
        let last = LastCheck::ending_now(version, planning);
        let (mut summary, mut request, mut differences) = (
            "some policies are not in effect",
            None,
            FileDifferences::None,
        );
        match outcome {
            Ok(Outcome::Superseded) => return self.enter(at, PolicyPhase::Idle, differences).await,
            Ok(Outcome::InEffect(waiting)) if waiting.is_empty() => {
                consent::withdraw_all(&broker, &files.state.objects.name).await;
                self.sets[at].phase = PolicyPhase::Applied(files.clone(), last, None);
                self.report_differences(at, differences);
                self.detect_drift(at, version).await;
                return self.report_policies_loaded(at, &files);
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
        self.enter(at, PolicyPhase::Waiting(files, last, request), differences)
            .await;
        if (!is_retry || self.sets[at].faults != faults) && !faults.is_empty() {
            self.report_policy_errors(at, summary, faults);
        } else {
            self.set_faults(at, faults);
        }
    }

    /// Proposes nothing if the state is in effect already, because a node that is cut off could otherwise
    /// undo a change when it is back. Sets `planning` to the time that a plan takes.
    async fn apply_state(
        &mut self,
        at: usize,
        files: &PolicyFiles,
        planning: &mut Duration,
    ) -> Result<Outcome, String> {
        let (broker, state) = (self.components.broker.clone(), &files.state);
        if !self.needs_plan(files) {
            return Ok(Outcome::InEffect(Vec::new()));
        }
        for _ in 0..ATTEMPTS_MAX {
            let began = Instant::now();
            let planned = self.plan(state).await;
            *planning = began.elapsed();
            let (planned, _memory) = planned?;
            let mut changes = 0;
            if planned.plan.change.is_some() {
                if let Some(outcome) = self.obstacle(at, files, &planned).await? {
                    return Ok(outcome);
                }
                let scope = AuditScope::new(Actor::local(Interface::PolicyFile));
                let events = scope
                    .run(planned.apply(&broker, None))
                    .await
                    .map_err(|refusal| refusal.to_string())?;
                if events == 0 {
                    continue;
                }
                if !planned.plan.changes_only_records() {
                    changes = events;
                }
                for own in planned.consequences.iter().take(CONSEQUENCES_LOGGED_MAX) {
                    tracing::warn!(detail = own.text, "a consequence of the policy files");
                }
            }
            if changes > 0 || !state.is_empty() {
                let set = state.objects.name.as_ref().map(ToString::to_string);
                tracing::info!(
                    set = set.as_deref(),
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
        at: usize,
        files: &PolicyFiles,
        planned: &PlannedFiles,
    ) -> Result<Option<Outcome>, String> {
        let set = &self.sets[at];
        // Later files are recorded before they are applied, so a plan that would undo them ends here.
        if set.is_superseded() {
            return Ok(Some(Outcome::Superseded));
        }
        if planned.unaccepted.is_empty() {
            return Ok(None);
        }
        let request = ConsentRequest::new(
            set.name.clone(),
            &revision_of(files),
            planned.unaccepted.clone(),
            set.consent_request(),
        );
        let is_accepted = consent::ask(&self.components.broker, &request.id())
            .await
            .map_err(|refusal| refusal.to_string())?;
        Ok((!is_accepted).then(|| Outcome::AwaitsConsent(request, planned.unaccepted_texts())))
    }

    async fn plan(
        &mut self,
        state: &DesiredState,
    ) -> Result<(PlannedFiles, AnnouncedMemory), String> {
        let (broker, state) = (self.components.broker.clone(), state.clone());
        let algorithm = self.settings.auth.hashing_algorithm.into();
        let mut cache = std::mem::take(&mut self.set_pass.cache);
        let planning = tokio::task::spawn_blocking(move || {
            let bytes = policy_memory::plan_bytes(&state, &broker.metadata());
            let memory = policy_memory::reserve(&broker, "applying the policy files", bytes);
            let (owner, unchanged) = (FileOwner::Broker, UnchangedFiles::Skipped);
            let planned = memory.and_then(|memory| {
                let planned =
                    PlannedFiles::new(&broker, &state, owner, algorithm, unchanged, &mut cache);
                Ok((planned.map_err(|error| error.to_string())?, memory))
            });
            (planned, cache)
        });
        let (planned, cache) = planning.await.map_err(|error| error.to_string())?;
        self.set_pass.cache = cache;
        planned
    }

    /// Changes the phase, and withdraws a request for consent that no longer applies.
    pub(super) async fn enter(
        &mut self,
        at: usize,
        phase: PolicyPhase,
        differences: FileDifferences,
    ) {
        let set = &mut self.sets[at];
        let before = set.consent_request().map(ConsentRequest::id);
        set.phase = phase;
        if let Some(id) =
            before.filter(|id| set.consent_request().is_none_or(|own| own.id() != *id))
        {
            consent::withdraw(&self.components.broker, &id).await;
        }
        self.report_differences(at, differences);
    }

    fn report_differences(&mut self, at: usize, differences: FileDifferences) {
        use FileDifferences::{AwaitingConsent, Drift};
        let before = std::mem::replace(&mut self.sets[at].differences, differences.clone());
        let all = self.sets.iter().map(|set| set.differences.clone());
        self.requests.set_differences(all.collect());
        match (before, &differences) {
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

    /// Replaces the faults of a set. The status has those of all sets.
    pub(super) fn set_faults(&mut self, at: usize, faults: Vec<String>) {
        self.sets[at].faults = faults;
        let labelled =
            |set: &SetState| Vec::from_iter(set.faults.iter().map(|fault| set.label(fault)));
        let all = Vec::from_iter(self.sets.iter().flat_map(labelled));
        self.requests
            .update_status(|status| status.policies.faults = all);
    }

    pub(super) fn report_policy_errors(&mut self, at: usize, summary: &str, errors: Vec<String>) {
        let labelled = Vec::from_iter(errors.iter().map(|fault| self.sets[at].label(fault)));
        self.requests
            .update_status(|status| status.policies.failures += 1);
        self.set_faults(at, errors);
        for fault in &labelled {
            tracing::error!(fault, "{summary}");
        }
        self.components
            .broker
            .emit_reload_event(ReloadEvent::PoliciesRefused, &labelled.join("; "));
    }

    pub(super) fn report_policies_loaded(&mut self, at: usize, files: &PolicyFiles) {
        let before = std::mem::replace(&mut self.sets[at].paths, files.files.clone());
        self.set_faults(at, Vec::new());
        if self.sets.len() > 1 && before.is_empty() && files.files.is_empty() {
            return;
        }
        let all = Vec::from_iter(self.sets.iter().flat_map(|set| display_paths(&set.paths)));
        self.requests.update_status(|status| {
            status.policies.files = all;
            status.policies.loads += 1;
        });
        let version = self.components.broker.metadata().version();
        if self.set_pass.warned_version.replace(version) != Some(version) {
            config_warnings::log_policies(&self.components.broker.metadata());
        }
        let files_shown = display_paths(&files.files).join(", ");
        self.components
            .broker
            .emit_reload_event(ReloadEvent::PoliciesReloaded, &files_shown);
    }
}
