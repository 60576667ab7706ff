//! Reads the policy files, and decides which of their sets to apply. `policies` applies each by itself.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use broker_core::metadata::{SetFiles, SetName};
use management::FileDifferences;
use settings::{Fingerprint, PolicyFiles, PolicySet, SettingsError};

use super::fingerprints::policies_fingerprint;
use super::policies::{PolicyPhase, REFUSED, SetPass, SetState};
use super::policy_revision::contents_of;
use super::{Reloader, policy_memory};
use crate::revisions::FileSet;
use crate::{config_warnings, links};

/// The sets that are applied after the files have been read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// A set that is in effect and unchanged is left alone. An edit by one team would otherwise undo what
    /// another has changed by hand during an incident.
    Changed,
}

fn fingerprint_of(files: &[PathBuf]) -> Fingerprint {
    Fingerprint::of_files(files.iter().map(PathBuf::as_path))
}

impl Reloader<'_> {
    /// Reads the files if they have changed, and otherwise continues with the last ones.
    pub(super) async fn poll_policies(&mut self) {
        let has_new_passwords = self.passwords.changed(fingerprint_of(&self.password_files));
        let has_new_sets = self.learn_of_sets();
        if self.policies.changed(policies_fingerprint(&self.settings))
            || has_new_passwords
            || has_new_sets
            || self.are_policies_due
        {
            return self.read_policies(Scope::Changed).await;
        }
        for at in 0..self.sets.len() {
            let set = &mut self.sets[at];
            if set.is_superseded() {
                set.was_superseded = true;
                self.enter(at, PolicyPhase::Idle, FileDifferences::None)
                    .await;
            } else if std::mem::take(&mut set.was_superseded) {
                self.pending.due.insert(FileSet::Policies);
            } else {
                self.poll_set(at).await;
            }
        }
        self.set_pass = SetPass::default();
    }

    /// Returns the position of a set in `sets`, where it is added if necessary.
    fn position_of(&mut self, name: &Option<SetName>) -> usize {
        let position = self.sets.iter().position(|set| set.name == *name);
        position.unwrap_or_else(|| {
            self.sets
                .push(SetState::new(&self.components.broker, name.clone()));
            self.sets.len() - 1
        })
    }

    /// Adds the sets that another node or an earlier run has applied. Returns whether there were any.
    fn learn_of_sets(&mut self) -> bool {
        let count = self.sets.len();
        let names = Vec::from_iter(
            self.components
                .broker
                .metadata()
                .broker_sets()
                .keys()
                .cloned(),
        );
        for name in &names {
            self.position_of(name);
        }
        self.sets.len() > count
    }

    /// Reads the policy files and their passwords on the blocking pool, because a network file system can
    /// stall.
    async fn load_policies(&mut self) -> Result<Vec<PolicySet>, SettingsError> {
        self.learn_of_sets();
        let mut known: SetFiles = self.components.broker.metadata().broker_sets().clone();
        for set in &self.sets {
            known.entry(set.name.clone()).or_default();
        }
        let Some(path) = self.settings.policies.path.clone() else {
            return Ok(known.into_keys().map(PolicySet::empty).collect());
        };
        let broker = self.components.broker.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let _memory = policy_memory::reserve_reading(&broker, &path)
                .map_err(|why| SettingsError::not_loaded(&path, why))?;
            let mut sets = links::load_policy_sets(&path, &known)?;
            let files = Vec::from_iter(sets.iter().flat_map(|set| set.files.password_files()));
            let fingerprint = fingerprint_of(&files);
            for set in sets.iter_mut().filter(|set| set.errors.is_empty()) {
                if let Err(error) = set.files.read_passwords() {
                    set.errors = error.errors;
                }
            }
            Ok((sets, files, fingerprint))
        });
        let unreadable = |error: tokio::task::JoinError| {
            SettingsError::unreadable(Path::new("policies.path"), error.to_string())
        };
        let (sets, files, fingerprint) = reading.await.map_err(unreadable).flatten()?;
        self.password_files = files;
        self.passwords.mark_read(fingerprint);
        Ok(sets)
    }

    /// Applies the policy files at startup.
    ///
    /// # Errors
    /// They are invalid, and the broker has no earlier ones or the settings forbid those. It must not
    /// start without its policies, because it could drop messages that they would keep.
    pub(super) async fn read_initial_policies(&mut self) -> Result<(), SettingsError> {
        let loaded = self.load_policies().await;
        let errors = match &loaded {
            Ok(sets) => Vec::from_iter(sets.iter().flat_map(|set| set.errors.iter().cloned())),
            Err(error) => error.errors.clone(),
        };
        if !errors.is_empty() && !self.may_start_with_last_good() {
            return Err(SettingsError { errors });
        }
        self.apply_sets(loaded, Scope::All).await;
        Ok(())
    }

    fn may_start_with_last_good(&self) -> bool {
        let has_history = self.revisions.has_history(FileSet::Policies);
        self.settings.policies.start_with_last_good
            && (has_history || self.components.broker.metadata().has_broker_files())
    }

    pub(super) async fn read_policies(&mut self, scope: Scope) {
        self.are_policies_due = false;
        let loaded = self.load_policies().await;
        self.apply_sets(loaded, scope).await;
    }

    /// Applies the sets that have just been read, as far as the cluster admits them.
    async fn apply_sets(&mut self, loaded: Result<Vec<PolicySet>, SettingsError>, scope: Scope) {
        let describe =
            |error: SettingsError| Vec::from_iter(error.errors.iter().map(ToString::to_string));
        let mut sets = match loaded {
            Ok(sets) => sets,
            Err(error) => {
                for at in 0..self.sets.len() {
                    self.enter(at, PolicyPhase::Idle, FileDifferences::None)
                        .await;
                }
                return self.report_policy_errors(0, REFUSED, describe(error));
            }
        };
        let scope = if sets.len() == 1 { Scope::All } else { scope };
        let has_any_files = sets.iter().any(|set| {
            !set.errors.is_empty() || set.files.files.len() > set.files.blank_files.len()
        });
        // A set that has lost its files lets go of its vhosts before the set that now has them applies.
        sets.sort_by_key(|set| !set.files.files.is_empty());
        let (mut due, mut admitted) = (Vec::new(), BTreeSet::new());
        for set in sets {
            let at = self.position_of(set.name());
            let outcome = match set.into_files() {
                Ok(files) if scope == Scope::Changed && self.is_in_effect(at, &files) => {
                    admitted.insert(self.sets[at].name.clone());
                    continue;
                }
                Ok(files) => {
                    config_warnings::log_policy_files(&files);
                    let admission = self.admit_policies(at, &files, has_any_files).await;
                    admission.map(|is_admitted| is_admitted.then_some(files))
                }
                Err(error) => Err(describe(error)),
            };
            match outcome {
                Ok(Some(files)) => {
                    admitted.insert(self.sets[at].name.clone());
                    due.push((at, files));
                }
                Ok(None) => {
                    self.enter(at, PolicyPhase::Idle, FileDifferences::None)
                        .await
                }
                Err(errors) => {
                    self.enter(at, PolicyPhase::Idle, FileDifferences::None)
                        .await;
                    self.report_policy_errors(at, REFUSED, errors);
                }
            }
        }
        for (at, mut files) in due {
            // This node's files say nothing about a set of which the cluster has later ones.
            let surroundings = &mut files.state.objects.surroundings;
            surroundings.yielding.retain(|name| admitted.contains(name));
            self.try_policies(at, files, false).await;
        }
        self.set_pass = SetPass::default();
    }

    /// Returns whether applying these files again could only undo drift.
    fn is_in_effect(&self, at: usize, files: &PolicyFiles) -> bool {
        let set = &self.sets[at];
        matches!(&set.phase, PolicyPhase::Applied(applied, ..)
            if (&applied.files, &applied.digests) == (&files.files, &files.digests)
                && applied.state.objects.passwords == files.state.objects.passwords
                && !set.is_superseded()
                && !applied.state.spares_any(&self.components.broker.metadata()))
    }

    /// Returns whether a set is to be applied. If not, it has reported why. On a node that has any files,
    /// a set without files counts as an empty one.
    async fn admit_policies(
        &mut self,
        at: usize,
        files: &PolicyFiles,
        has_any_files: bool,
    ) -> Result<bool, Vec<String>> {
        let (broker, kind) = (self.components.broker.clone(), FileSet::Policies);
        let is_clustered = broker.cluster_node().is_some();
        let set = &mut self.sets[at];
        set.was_superseded = false;
        let mut has_files = self.settings.policies.path.is_some();
        if has_files || !is_clustered {
            let placeholders = &mut set.placeholders;
            self.blank_files.accept_policies(
                files,
                placeholders,
                &self.settings,
                &broker.metadata(),
            )?;
            has_files = has_any_files || set.revisions.has_files(kind);
        }
        if is_clustered && !has_files {
            // The policies of other nodes stay.
            set.revisions.set_own(kind, None);
            self.report_policies_loaded(at, files);
            return Ok(false);
        }
        let admission = set.revisions.admit(kind, contents_of(files)).await;
        set.was_superseded = matches!(admission, Ok(false));
        self.report_superseded();
        match admission {
            Ok(true) => Ok(true),
            Ok(false) => {
                self.set_faults(at, Vec::new());
                Ok(false)
            }
            Err(refusal) => {
                let errors = vec![refusal.to_string()];
                self.pending.note(kind, Err(refusal));
                Err(errors)
            }
        }
    }
}
