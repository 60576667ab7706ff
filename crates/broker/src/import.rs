//! Changes of definitions, put through the one door in their order.

use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

use broker_core::metadata::{Destination, MetadataChange, QueueDeclaration};
use broker_core::{QueueName, Refusal, VhostName};

use crate::broker::Broker;

impl Broker {
    /// Applies the changes of definitions one after the other. Queues of a type or with a feature that
    /// this broker has not are passed over with their bindings, so that definitions of a RabbitMQ cluster can
    /// be taken over without its streams; they are answered.
    ///
    /// # Errors
    /// The first refusal. What is of the same kind as the refused change is still made, what comes behind is
    /// not.
    // rabbitmq: definitions import
    pub async fn import(
        &self,
        changes: Vec<MetadataChange>,
    ) -> Result<Vec<(VhostName, QueueName)>, Refusal> {
        let mut skipped: Vec<(VhostName, QueueName)> = Vec::new();
        let mut skipped_queues = HashSet::new();
        let mut refused: Option<(Discriminant<MetadataChange>, Refusal)> = None;
        for change in changes {
            if let Some((kind, _)) = &refused
                && *kind != discriminant(&change)
            {
                break;
            }
            if is_about(&change, &skipped_queues) {
                continue;
            }
            let Err(refusal) = self.apply(&change).await else {
                continue;
            };
            match (&change, missing_feature(&refusal)) {
                (MetadataChange::DeclareQueue(wanted), Some(feature)) => {
                    let QueueDeclaration { vhost, queue, .. } = wanted;
                    tracing::warn!(%vhost, %queue, feature, "skipped a queue in the imported definitions: it uses an unsupported feature");
                    skipped.push((vhost.clone(), queue.clone()));
                    skipped_queues.insert((vhost.clone(), queue.clone()));
                }
                _ => {
                    refused.get_or_insert((discriminant(&change), refusal));
                }
            }
        }
        match refused {
            Some((_, refusal)) => Err(refusal),
            None => Ok(skipped),
        }
    }
}

/// What a queue wants that this broker has not.
fn missing_feature(refusal: &Refusal) -> Option<&str> {
    match refusal {
        Refusal::QueueTypeNotImplemented { queue_type, .. } => Some(queue_type),
        Refusal::DeprecatedFeature { feature } => Some(feature),
        _ => None,
    }
}

fn is_about(change: &MetadataChange, skipped: &HashSet<(VhostName, QueueName)>) -> bool {
    let MetadataChange::Bind {
        vhost,
        destination: Destination::Queue(queue),
        ..
    } = change
    else {
        return false;
    };
    skipped.contains(&(vhost.clone(), queue.clone()))
}
