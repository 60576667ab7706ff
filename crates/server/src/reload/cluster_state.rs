//! Applies the links and the shared defaults of the configuration, if the cluster admits their
//! revision, and reports the files that it has superseded.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bridge::FileParameter;
use broker_core::Refusal;
use management::{FileAgreement, SupersededFiles};
use settings::Fingerprint;

use super::debounce::ChangeDetector;
use super::policy_sets::Scope;
use super::{Reloader, consent};
use crate::links::LinkFiles;
use crate::revisions::{FileRevisions, FileSet, Revision};
use crate::{boot_definitions, first_run, wiring};

/// The pause after the cluster could not record a revision.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// What a [`Reloader`] has yet to bring into the cluster's metadata.
pub(super) struct PendingFiles {
    /// The last valid links.
    pub(super) links: LinkFiles,
    pub(super) due: BTreeSet<FileSet>,
    /// The sets that are due again when the cluster has their revision.
    pub(super) superseded: BTreeSet<FileSet>,
    /// The id with which an operator can have superseded files applied, once it is recorded.
    accept_id: Option<String>,
    retry_at: Instant,
    definitions: ChangeDetector,
}

impl PendingFiles {
    pub(super) fn new() -> Self {
        Self {
            links: LinkFiles::default(),
            due: BTreeSet::new(),
            superseded: BTreeSet::new(),
            accept_id: None,
            retry_at: Instant::now(),
            definitions: ChangeDetector::new(Fingerprint::default()),
        }
    }

    /// Returns whether a set may be applied, and otherwise arranges for another attempt.
    pub(super) fn note(&mut self, set: FileSet, admission: Result<bool, Refusal>) -> bool {
        match &admission {
            Ok(true) => drop(self.superseded.remove(&set)),
            Ok(false) => drop(self.superseded.insert(set)),
            Err(refusal) => {
                tracing::error!(%refusal, files = ?set, "failed to apply changed files; retrying");
                self.due.insert(set);
                self.retry_at = Instant::now() + RETRY_DELAY;
            }
        }
        admission.unwrap_or(false)
    }
}

fn revision_of(parameters: &[FileParameter]) -> Revision {
    if parameters.is_empty() {
        return Revision::empty();
    }
    let fields = parameters.iter();
    Revision::of(&Vec::from_iter(
        fields.map(|own| (own.component, &own.vhost, &own.name, &own.value)),
    ))
}

impl Reloader<'_> {
    /// Returns whether this node may apply these links.
    pub(crate) async fn admit_links(&mut self, links: &LinkFiles) -> bool {
        let set = FileSet::Links;
        let admission = if links.has_contents || self.revisions.has_files(set) {
            let revision = revision_of(&links.parameters);
            self.revisions.admit(set, revision).await
        } else {
            self.revisions.set_own(set, None);
            Ok(!self.revisions.differs(set))
        };
        self.pending.note(set, admission)
    }

    /// Applies what is due, and updates the report of superseded files.
    pub(super) async fn apply_pending(&mut self) {
        self.watch_superseded_definitions().await;
        let (pending, revisions) = (&mut self.pending, &self.revisions);
        let agreed = pending
            .superseded
            .extract_if(.., |set| !revisions.differs(*set));
        pending.due.extend(agreed);
        // A change that waits for a majority would keep the node from handling a signal.
        if Instant::now() >= pending.retry_at && !self.components.broker.is_cut_off() {
            self.ask_about_superseded().await;
            for set in std::mem::take(&mut self.pending.due) {
                self.apply_set(set).await;
            }
        }
        self.report_superseded();
    }

    /// Returns the first superseded files that can be applied while the node runs, with their id.
    fn acceptable(&self) -> Option<(FileSet, String)> {
        let mut sets = self.sets.iter();
        let of_policies = sets.find_map(|set| set.revisions.accept_id(FileSet::Policies));
        let of_links = || Some((FileSet::Links, self.revisions.accept_id(FileSet::Links)?));
        of_policies
            .map(|id| (FileSet::Policies, id))
            .or_else(of_links)
    }

    /// Keeps a request for consent to superseded files in the metadata, and makes them due when it is given.
    async fn ask_about_superseded(&mut self) {
        let (broker, wanted) = (self.components.broker.clone(), self.acceptable());
        let is_outdated = |own: &mut String| wanted.as_ref().is_none_or(|(_, id)| id != own);
        if let Some(id) = self.pending.accept_id.take_if(is_outdated) {
            consent::withdraw(&broker, &id).await;
        }
        let Some((set, id)) = wanted else { return };
        match consent::ask(&broker, &id).await {
            Ok(true) => {
                tracing::warn!(files = ?set, id, "applying superseded files, as an operator has asked");
                consent::withdraw(&broker, &id).await;
                for policy_set in &mut self.sets {
                    policy_set.revisions.accept(id.clone());
                }
                self.revisions.accept(id);
                self.pending.due.insert(set);
            }
            Ok(false) => self.pending.accept_id = Some(id),
            Err(refusal) => {
                tracing::debug!(%refusal, "failed to record a request for consent; retrying");
                self.pending.retry_at = Instant::now() + RETRY_DELAY;
            }
        }
    }

    async fn apply_set(&mut self, set: FileSet) {
        match set {
            FileSet::Policies => self.read_policies(Scope::Changed).await,
            FileSet::Links => {
                let files = self.pending.links.clone();
                if self.admit_links(&files).await
                    && let Some(links) = &self.links
                {
                    links.set_file_parameters(files.parameters);
                }
            }
            FileSet::Defaults => {
                let (broker, defaults) =
                    (&self.components.broker, wiring::defaults(&self.settings));
                let applied =
                    first_run::apply_defaults(broker, &mut self.revisions, defaults).await;
                self.pending.note(set, applied);
            }
            // Another node has imported them, so this only records that this one has them too.
            FileSet::Definitions => {
                if let Some(revision) = self.revisions.own(set).cloned() {
                    let admission = self.revisions.admit(set, revision).await;
                    self.pending.note(set, admission);
                }
            }
        }
    }

    /// Returns whether the definitions files have changed. Superseded ones have their own problem.
    pub(super) async fn have_definitions_changed(&self) -> bool {
        let path = self.settings.definitions.path.clone();
        let Some(path) = path.filter(|_| !self.revisions.differs(FileSet::Definitions)) else {
            return false;
        };
        let broker = self.components.broker.clone();
        let reading = tokio::task::spawn_blocking(move || {
            boot_definitions::have_changed(&broker, &path).unwrap_or_else(|error| {
                tracing::error!(%error, "the next start will fail to read the definitions; correct them");
                true
            })
        });
        reading.await.unwrap_or(false)
    }

    /// Definitions are imported only at a start, but their problem ends as soon as the files agree.
    async fn watch_superseded_definitions(&mut self) {
        let set = FileSet::Definitions;
        let path = self.settings.definitions.path.as_ref();
        let Some(path) = path.filter(|_| self.revisions.differs(set)).cloned() else {
            return;
        };
        let files = boot_definitions::files_at(&path).unwrap_or_default();
        let fingerprint = Fingerprint::of_files(files.iter().map(PathBuf::as_path));
        if self.pending.definitions.changed(fingerprint) {
            let reading = tokio::task::spawn_blocking(move || boot_definitions::revision(&path));
            if let Ok(Ok(revision)) = reading.await {
                self.revisions.set_own(set, Some(revision));
                self.pending.superseded.insert(set);
            }
        }
    }

    /// Shared defaults are left out, because the nodes compare those settings anyway.
    pub(super) fn report_superseded(&self) {
        let agreement = |revisions: &FileRevisions, set| match revisions.differs(set) {
            true if revisions.has_files(set) => FileAgreement::Superseded,
            true => FileAgreement::Missing,
            false => FileAgreement::InEffect,
        };
        let mut policies = self
            .sets
            .iter()
            .map(|set| agreement(&set.revisions, FileSet::Policies));
        self.requests.set_superseded(SupersededFiles {
            policies: policies
                .find(|found| *found != FileAgreement::InEffect)
                .unwrap_or_default(),
            links: agreement(&self.revisions, FileSet::Links),
            definitions: agreement(&self.revisions, FileSet::Definitions),
            accept_id: (self.acceptable().map(|(_, id)| id))
                .filter(|id| self.pending.accept_id.as_ref() == Some(id)),
        });
    }
}
