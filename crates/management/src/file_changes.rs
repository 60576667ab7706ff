//! Plans what policy files do to a running broker. The reloader uses it for the broker's own files, and
//! the HTTP API for those that a client sends.

use std::collections::HashSet;
use std::sync::Arc;

use auth::{HashedPassword, HashingAlgorithm};
use broker::{Broker, FILE_REVISIONS_PREFIX};
use broker_core::consequences::{self, Effect, Losses, PlannedConversion, Transition, Warning};
use broker_core::definitions::{ImportError, ImportNote, ImportedObject};
use broker_core::desired_state::{DesiredState, FilePlan, ObjectChange, PlanningCache};
use broker_core::metadata::{FileOwner, Metadata, MetadataChange, QueueId};
use broker_core::refusal::ResourceKind;
use broker_core::value_checks;
use broker_core::{Refusal, UserName};
use management_api::Consequence;

use crate::cluster::links;
use crate::render;

/// Returns the name of the global parameter that exists while the change with this id waits for consent.
/// Its value becomes true with the consent.
pub fn consent_parameter(id: &str) -> String {
    format!("{FILE_REVISIONS_PREFIX}consent.{id}")
}

/// A plan for policy files.
pub struct PlannedFiles {
    /// The change, and the objects that it affects.
    pub plan: FilePlan,
    /// What it does to messages, with the losses first, and the warnings about the result.
    pub consequences: Vec<Consequence>,
    /// The losses that need consent.
    pub unaccepted: Losses,
    /// The queues and delay stores whose deletion is no loss, because they were empty.
    empty_queues: Vec<QueueId>,
}

/// Whether a plan without a change has the warnings about the configuration. Finding them takes a pass
/// over all queues and policies, those of other sets too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnchangedFiles {
    /// It has them.
    Examined,
    /// The caller shows only the consequences of a change.
    Skipped,
}

/// Why policy files cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The broker's rules refuse an object.
    #[error("{0}")]
    Refused(Box<ImportError>),
    /// A link or a password hash is invalid, or another set defines an object.
    #[error("{0}")]
    Invalid(String),
    /// The planning was cut short.
    #[error("the node is stopping")]
    Stopping,
}

impl PlannedFiles {
    /// Plans on a copy of the broker's metadata, so it blocks. Passwords are hashed with `algorithm`.
    ///
    /// # Errors
    /// The first object that would be refused.
    pub fn new(
        broker: &Broker,
        state: &DesiredState,
        owner: FileOwner,
        algorithm: HashingAlgorithm,
        unchanged: UnchangedFiles,
        cache: &mut PlanningCache,
    ) -> Result<Self, FilesError> {
        cache.forget_outdated(broker.metadata());
        let before = cache.copy_of(&broker.metadata());
        if let Some(conflict) = state.conflict(&before, owner) {
            return Err(FilesError::Invalid(conflict));
        }
        let algorithm = algorithm.for_cluster(&before);
        let plan = state
            .plan_among_sets(
                &before,
                owner,
                |stored, password| HashedPassword::hash_for_storage(algorithm, stored, password),
                cache,
            )
            .map_err(FilesError::Refused)?;
        let mut found = Vec::new();
        if let Some(change) = &plan.change {
            for part in change.parts() {
                check_part(part, &before, &plan.after, owner)?;
            }
            found = wait_for_preview(broker, before.clone(), plan.after.clone())?;
        }
        let (accepted, mut warnings) = state.valid_consents(&before, owner);
        if plan.change.is_some() || unchanged == UnchangedFiles::Examined {
            let named = state.named_objects();
            let named = HashSet::<_>::from_iter(named.iter().map(ImportedObject::of_file_object));
            let is_named = |own: &Warning| {
                own.example
                    .iter()
                    .chain([&own.object])
                    .any(|own| named.contains(own))
            };
            warnings.extend(consequences::new_warnings(&before, &plan.after, is_named));
        }
        warnings.extend(state.warnings_about_other_sets(&plan.after, owner, &plan.policies));
        let mut rendered = Vec::from_iter(plan.doubtful.iter().map(doubtful_removal));
        rendered.extend(render::consequences(&found, &warnings, &accepted));
        let conversions = consequences::requested_conversions(&before, &plan.after);
        rendered.extend(conversions.iter().flat_map(conversion_differences));
        let losses = found
            .iter()
            .filter(|found| found.loss().is_some_and(|loss| !accepted.contains(&loss)));
        Ok(Self {
            empty_queues: found
                .iter()
                .filter_map(|own| deleted_empty_queue(own, &before))
                .collect(),
            unaccepted: Losses::of(losses)
                .with_removals(plan.doubtful.iter().map(ToString::to_string)),
            consequences: rendered,
            plan,
        })
    }

    /// Applies the change, and returns the number of its events. There are none if the plan is
    /// outdated: other files have been applied, or a queue that it deletes is no longer empty.
    ///
    /// # Errors
    /// The rules refuse the change, or the node has failed.
    pub async fn apply(
        &self,
        broker: &Broker,
        author: Option<&UserName>,
    ) -> Result<usize, Refusal> {
        let outcome = match &self.plan.change {
            Some(MetadataChange::ApplyFiles(changes)) if !self.empty_queues.is_empty() => {
                broker
                    .apply_files_if_empty(changes.clone(), &self.empty_queues, author)
                    .await?
            }
            Some(change) => broker.apply_as(change, author).await?,
            None => return Ok(0),
        };
        Ok(outcome.events.len())
    }

    /// Describes the losses that the files do not consent to.
    pub fn unaccepted_texts(&self) -> Vec<String> {
        let losses = self
            .consequences
            .iter()
            .filter(|own| own.is_loss && !own.is_accepted);
        losses.map(|own| own.text.clone()).collect()
    }

    /// Describes each object in which the broker differs from the files.
    pub fn differences(&self) -> Vec<String> {
        let describe = |object: &ImportedObject, exists| match exists {
            (false, _) => format!("{object} is missing"),
            (_, false) => format!("{object} is not in the files"),
            _ => format!("{object} has other values"),
        };
        let objects = self.plan.objects.iter();
        let objects = objects.map(|ObjectChange { object, exists, .. }| describe(object, *exists));
        let policies = self.plan.policies.policies.iter().map(|own| {
            describe(
                &ImportedObject::policy(&own.vhost, own.scope, &own.name),
                (own.from.is_some(), own.to.is_some()),
            )
        });
        objects
            .chain(policies)
            .chain(self.plan.kept.iter().map(ToString::to_string))
            .collect()
    }
}

/// Lists the removal as a loss, to which no entry of `accept_loss` consents.
fn doubtful_removal(note: &ImportNote) -> Consequence {
    let object = &note.object;
    Consequence {
        kind: object.kind.to_owned(),
        vhost: object
            .vhost
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        name: object.name.clone(),
        text: note.to_string(),
        is_loss: true,
        ..Consequence::default()
    }
}

/// Lists how a queue behaves differently after its conversion.
fn conversion_differences(planned: &PlannedConversion) -> Vec<Consequence> {
    let (vhost, queue) = (&planned.vhost, &planned.queue);
    let differences = planned.outcome.iter().flatten();
    let described = differences.map(|difference| Consequence {
        kind: ResourceKind::Queue.to_string(),
        vhost: vhost.to_string(),
        name: queue.to_string(),
        text: format!(
            "queue '{queue}' in vhost '{vhost}' becomes a quorum queue: {}",
            difference.text
        ),
        ..Consequence::default()
    });
    described.collect()
}

fn deleted_empty_queue(found: &consequences::Consequence, before: &Metadata) -> Option<QueueId> {
    if !matches!(found.effect, Effect::Deleted(_)) || found.loss().is_some() {
        return None;
    }
    let vhost = before.vhost(&found.vhost).ok()?;
    match found.kind {
        ResourceKind::Queue => Some(vhost.queue(&found.name)?.id),
        ResourceKind::Exchange => vhost.exchange(&found.name)?.record().delay_store,
    }
}

/// Returns the consequences of a change. It waits for the queues' leaders, so it must run on the blocking pool.
fn wait_for_preview(
    broker: &Broker,
    before: Arc<Metadata>,
    after: Arc<Metadata>,
) -> Result<Vec<consequences::Consequence>, FilesError> {
    let broker = broker.clone();
    // In a task, the timers of the preview end without a panic if the runtime shuts down.
    let preview = tokio::spawn(async move {
        let (before, after) = (&*before, &*after);
        broker.preview(&Transition { before, after }).await
    });
    let preview = tokio::runtime::Handle::current()
        .block_on(preview)
        .map_err(|_| FilesError::Stopping)?;
    Ok(preview.consequences)
}

/// Makes the checks that applying a change to the metadata does not.
fn check_part(
    part: &MetadataChange,
    before: &Metadata,
    after: &Metadata,
    owner: FileOwner,
) -> Result<(), FilesError> {
    let object = || ImportedObject::of(part);
    let refused = |refusal: Refusal| {
        FilesError::Refused(Box::new(ImportError {
            object: object(),
            refusal,
        }))
    };
    value_checks::check_change(part).map_err(refused)?;
    if owner == FileOwner::Client {
        value_checks::check_request(before, part).map_err(refused)?;
    }
    let invalid = match part {
        MetadataChange::PutUser {
            password_hash,
            hashing_algorithm,
            ..
        } if !password_hash.is_empty() => {
            let algorithm: HashingAlgorithm = hashing_algorithm.parse().unwrap_or_default();
            HashedPassword::parse(algorithm, password_hash)
                .err()
                .map(|error| error.to_string())
        }
        _ => links::file_link_error(before, part)
            .filter(|_| owner == FileOwner::Client)
            .or_else(|| {
                bridge::check_parameter(after, part)
                    .err()
                    .map(|error| error.summary())
            }),
    };
    match (invalid, object()) {
        (Some(why), Some(object)) => Err(FilesError::Invalid(format!("{object}: {why}"))),
        (invalid, _) => invalid.map_or(Ok(()), |why| Err(FilesError::Invalid(why))),
    }
}
