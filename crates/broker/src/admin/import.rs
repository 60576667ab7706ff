//! Applies the changes of a definitions import in order, and logs what was left out.

use std::mem::{Discriminant, discriminant};

use broker_core::UserName;
use broker_core::definitions::{ImportError, ImportPlan, ImportProgress, ImportReport};
use broker_core::metadata::MetadataChange;

use crate::base::clock;
use crate::broker::Broker;

impl Broker {
    /// Applies the changes in order. Queues of an unsupported type are skipped with their bindings, and
    /// so are policies and pauses whose end time has passed.
    ///
    /// New exchanges and queues record `author`, the user who requested the import.
    ///
    /// The caller first checks the plan with [`ImportProgress::simulate`]. A change is then refused
    /// only because of a concurrent change or the state of the cluster.
    ///
    /// # Errors
    /// The first refusal. The remaining changes of the same kind are still applied; later kinds
    /// are not.
    // rabbitmq: definitions import
    pub async fn import_plan(
        &self,
        plan: ImportPlan,
        author: Option<&UserName>,
    ) -> Result<ImportReport, Box<ImportError>> {
        let _running = self.imports.subscribe();
        let mut progress = ImportProgress::new(plan.report);
        let mut refused: Option<(Discriminant<MetadataChange>, Box<ImportError>)> = None;
        for mut change in plan.changes {
            // The binding that follows creates the exchange, if this vhost may have it.
            if matches!(change, MetadataChange::CreateEventExchange { .. }) {
                continue;
            }
            if let Some((kind, _)) = &refused
                && *kind != discriminant(&change)
            {
                break;
            }
            if progress.skip_if_ended(&change, clock::wall().0) {
                continue;
            }
            self.set_declaring_user(&mut change, author);
            let pending = progress.begin(&change, &self.metadata());
            let Some(pending) = pending else {
                continue;
            };
            // The limit must not stop an import halfway, or the start of a node that imports a file.
            let applied = self
                .node()
                .apply_without_object_limit(&change, author)
                .await;
            let finished = progress.finish(pending, applied, &self.metadata());
            if let Err(error) = finished {
                refused.get_or_insert((discriminant(&change), error));
            }
        }
        let report = progress.into_report();
        log(&report, refused.is_none());
        match refused {
            Some((_, error)) => Err(error),
            None => Ok(report),
        }
    }

    /// Waits until this node runs no import.
    pub async fn imports_ended(&self) {
        self.imports.closed().await;
    }

    /// Makes `author` the user of a queue declaration that names none, unless the author has a queue
    /// limit. The queue would count against that limit, although the author has only restored it.
    fn set_declaring_user(&self, change: &mut MetadataChange, author: Option<&UserName>) {
        if let MetadataChange::DeclareQueue(declaration)
        | MetadataChange::ImportQueue { declaration, .. } = change
            && declaration.user.is_none()
        {
            let metadata = self.metadata();
            declaration.user = author
                .filter(|user| !metadata.has_queue_limit(user))
                .cloned();
        }
    }
}

fn log(report: &ImportReport, is_finished: bool) {
    for note in &report.skipped {
        tracing::warn!("definitions import skipped {note}");
    }
    for note in &report.warnings {
        tracing::warn!("definitions import: {note}");
    }
    let message = if is_finished {
        "definitions imported"
    } else {
        "definitions import stopped at a refused object; earlier changes are kept"
    };
    tracing::info!(
        created = report.created.len(),
        changed = report.changed.len(),
        unchanged = report.unchanged,
        skipped = report.skipped.len(),
        "{message}"
    );
}
