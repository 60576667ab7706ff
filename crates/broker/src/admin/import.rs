//! Commits a definitions import, and logs what was left out.

use std::future::poll_fn;
use std::pin::pin;

use broker_core::definitions::{ImportError, ImportPlan, ImportReport, Importer, Rehearsal};
use broker_core::metadata::MetadataChange;
use broker_core::{Refusal, UserName};

use crate::base::{clock, offload};
use crate::broker::Broker;
use crate::metadata::PROBE;

/// The most bytes that placement adds to a change, and its separator.
const PLACEMENT_BYTES_MAX: u64 = 64;

impl Broker {
    /// Commits the changes of a plan that have an effect, as one change unless they exceed a log entry.
    /// Queues of an unsupported type are skipped with their bindings, and so are policies and pauses whose
    /// end time has passed.
    ///
    /// New exchanges and queues record `author`, the user who requested the import.
    ///
    /// # Errors
    /// The first refusal. An import that fits in one entry has then changed nothing.
    // rabbitmq: definitions import
    pub async fn import_plan(
        &self,
        plan: ImportPlan,
        author: Option<&UserName>,
    ) -> Result<ImportReport, Box<ImportError>> {
        let _running = self.imports.subscribe();
        // Every step passes over the changes, and so does freeing them and their events at the end.
        let changes = plan.changes.len() as u64;
        let mut import = pin!(self.run_import(plan, author));
        poll_fn(|context| offload::in_place(changes, || import.as_mut().poll(context))).await
    }

    async fn run_import(
        &self,
        plan: ImportPlan,
        author: Option<&UserName>,
    ) -> Result<ImportReport, Box<ImportError>> {
        let node = self.node();
        if node.is_catching_up() || node.is_cut_off() {
            // What looks unchanged here may have been changed. This node is current once it has applied this.
            node.apply(&PROBE).await.map_err(import_error)?;
        }
        let (changes, report) = offload::blocking(|| self.rehearse(&plan, author))?;
        self.commit_import(changes).await.map_err(import_error)?;
        log(&report);
        Ok(report)
    }

    /// Waits until this node runs no import.
    pub async fn imports_ended(&self) {
        self.imports.closed().await;
    }

    /// Returns one change for each batch of an import, and its report.
    fn rehearse(
        &self,
        plan: &ImportPlan,
        author: Option<&UserName>,
    ) -> Result<(Vec<MetadataChange>, ImportReport), Box<ImportError>> {
        let store = &self.node().engine.metadata;
        let metadata = store.read().clone();
        let importer = Importer {
            author,
            event_vhost: self.node().context().stats.audit.event_vhost(),
            now_ms: clock::wall().0,
        };
        let mut rehearsal = Rehearsal::new(plan, metadata, importer)?;
        let batches = rehearsal.take_batches(store.parts_bytes_max(), |change| {
            serde_json::to_vec(change).map_or(0, |json| json.len() as u64) + PLACEMENT_BYTES_MAX
        });
        let changes = batches.into_iter().map(|changes| MetadataChange::Import {
            changes,
            author: author.cloned(),
        });
        Ok((changes.collect(), rehearsal.report))
    }

    async fn commit_import(&self, changes: Vec<MetadataChange>) -> Result<(), Refusal> {
        for (committed, change) in changes.iter().enumerate() {
            // The limit must not refuse a backup, or stop the start of a node that imports a file.
            let applied = self.node().apply_without_object_limit(change, None).await;
            applied.inspect_err(|refusal| {
                if committed > 0 {
                    tracing::warn!(committed, batches = changes.len(), %refusal,
                        "definitions import stopped at a refused batch; earlier batches are kept");
                }
            })?;
        }
        Ok(())
    }
}

fn import_error(refusal: Refusal) -> Box<ImportError> {
    Box::new(ImportError {
        object: None,
        refusal,
    })
}

fn log(report: &ImportReport) {
    for note in &report.skipped {
        tracing::warn!("definitions import skipped {note}");
    }
    for note in &report.warnings {
        tracing::warn!("definitions import: {note}");
    }
    tracing::info!(
        created = report.created.len(),
        changed = report.changed.len(),
        unchanged = report.unchanged,
        skipped = report.skipped.len(),
        "definitions imported"
    );
}
