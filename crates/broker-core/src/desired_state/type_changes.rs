//! Plans the conversion of classic queues whose entries have the type `quorum`.

use std::collections::BTreeSet;

use super::DesiredState;
use super::plan::{ObjectChange, Planner};
use crate::arguments::QUEUE_TYPE;
use crate::definitions::{ImportError, ImportNote, ImportedObject, QueueDefinition};
use crate::metadata::{ConversionStep, FileObject, Metadata, MetadataChange, QueueRecord};
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;
use crate::settings::QueueKind;
use crate::value_checks;

const ASK_STEP: &str = "to convert it in place, add `change_type: true` to its entry";

/// An entry with the type `quorum`, whose queue exists with another type.
pub(super) struct TypeChange<'a> {
    entry: &'a QueueDefinition,
    record: QueueRecord,
    is_asked_for: bool,
    may_change_arguments: bool,
}

impl DesiredState {
    /// Returns those that the files ask for, and those that they could ask for.
    pub(super) fn type_changes(&self, metadata: &Metadata) -> Vec<TypeChange<'_>> {
        let convertible = BTreeSet::from_iter(&self.objects.convertible_queues);
        let changeable = BTreeSet::from_iter(&self.objects.changeable_queues);
        let quorum = PolicyValue::text(QueueKind::Quorum.name());
        let entries = self.objects.definitions.queues.iter().flatten();
        let changes = entries.filter_map(|entry| {
            let vhost = entry.vhost.as_ref()?;
            let record = metadata.vhost(vhost).ok()?.queue(entry.name.as_str())?;
            if record.kind == QueueKind::Quorum
                || entry.arguments.by_key().get(QUEUE_TYPE) != Some(&&quorum)
            {
                return None;
            }
            let object = FileObject::Queue(vhost.clone(), entry.name.clone());
            let is_asked_for = convertible.contains(&object);
            let is_change = is_asked_for || metadata.check_conversion(vhost, &entry.name).is_ok();
            is_change.then(|| TypeChange {
                entry,
                record: QueueRecord::clone(record),
                is_asked_for,
                may_change_arguments: changeable.contains(&object),
            })
        });
        changes.collect()
    }
}

impl TypeChange<'_> {
    pub(super) fn queue(&self) -> FileObject {
        FileObject::Queue(self.record.vhost.clone(), self.record.name.clone())
    }

    /// Requests the conversion and describes it, or notes why this plan does not.
    pub(super) fn plan(
        &self,
        planner: &mut Planner,
    ) -> Result<Option<ObjectChange>, Box<ImportError>> {
        let (vhost, queue) = (&self.record.vhost, &self.record.name);
        let object = ImportedObject::of_file_object(&self.queue());
        let note = |reason: String| ImportNote {
            object: object.clone(),
            reason,
        };
        if let Some(conversion) = planner.after.conversion_of(self.record.id) {
            let reason = match &conversion.failure {
                Some(failure) => format!(
                    "its conversion to a quorum queue has failed, and `sluicectl queue convert` \
                     tries again: {failure}"
                ),
                None => "it is being converted to a quorum queue".to_owned(),
            };
            planner.kept.push(note(reason));
            return Ok(None);
        }
        if !self.is_asked_for {
            let why = format!("its {QUEUE_TYPE} is classic, and quorum in the files; {ASK_STEP}");
            // Its arguments cannot be made those of the files, which such an entry demands.
            if self.may_change_arguments {
                return Err(self.error(Refusal::Conversion {
                    queue: queue.clone(),
                    vhost: vhost.clone(),
                    why: why.into(),
                }));
            }
            planner.kept.push(note(why));
            return Ok(None);
        }
        if self.may_change_arguments {
            self.change_arguments_first(planner)?;
        }
        let checked = planner.after.check_conversion(vhost, queue);
        checked.map_err(|refusal| self.error(refusal))?;
        let record = planner.after.queue_by_id(self.record.id);
        let arguments = record.map(|record| planner.after.converted_arguments(record));
        if arguments
            .is_some_and(|has| !PolicyValue::from(&has).is_equivalent(&self.entry.arguments))
        {
            let reason = "it is converted with its present arguments, which differ from those of \
                          the files; to change them, apply the files with `change_arguments: true` \
                          after the conversion";
            planner.kept.push(note(reason.to_owned()));
        }
        planner.add(MetadataChange::ConvertQueues {
            step: ConversionStep::Request {
                vhost: vhost.clone(),
                queues: vec![queue.clone()],
            },
        })?;
        let [from, to] =
            [QueueKind::Classic, QueueKind::Quorum].map(|kind| PolicyValue::text(kind.name()));
        Ok(Some(ObjectChange {
            object,
            exists: (true, true),
            fields: vec![(QUEUE_TYPE.into(), from, to)],
        }))
    }

    /// Gives the queue the other arguments of its entry, if a classic queue can get them.
    fn change_arguments_first(&self, planner: &mut Planner) -> Result<(), Box<ImportError>> {
        let what = format!("the argument table of queue '{}'", self.record.name);
        let mut arguments = value_checks::table_of(&self.entry.arguments, what)
            .map_err(|refusal| self.error(refusal))?;
        arguments.insert(QUEUE_TYPE, self.record.kind.name());
        let change = MetadataChange::SetQueueArguments {
            vhost: self.record.vhost.clone(),
            queue: self.record.name.clone(),
            arguments,
        };
        if planner.after.check(&change).is_ok() {
            planner.add(change)?;
        }
        Ok(())
    }

    fn error(&self, refusal: Refusal) -> Box<ImportError> {
        let object = Some(ImportedObject::of_file_object(&self.queue()));
        Box::new(ImportError { object, refusal })
    }
}

/// Adds the new type of a queue to the other changes of a plan.
pub(super) fn add_to(objects: &mut Vec<ObjectChange>, change: ObjectChange) {
    match objects
        .iter_mut()
        .find(|listed| listed.object == change.object)
    {
        Some(listed) => listed.fields.extend(change.fields),
        None => objects.push(change),
    }
}
