//! Deletes the buffer of a shovel that is deleted, has finished, or reads from elsewhere now.

use broker_core::metadata::PauseCause;

use super::buffer::{self, is_not_allowed};
use super::definition::Definition;
use super::rewrite::Rewriter;
use super::{COMPONENT, SOURCE_UNREACHABLE, Shovel, forward_options, reader};
use crate::buffer::{Buffer, find_queue};
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::forward::Forwarder;
use crate::message::Verdict;
use crate::uri::may_be_remote;

impl Shovel {
    /// Returns whether it may have a buffer that its successor does not use.
    pub(super) fn abandons_buffer(&self, successor: Option<&Self>) -> bool {
        let Ok(own) = &self.definition else {
            return false;
        };
        let is_taken_over = successor.is_some_and(|next| match &next.definition {
            Ok(next) => next.source.queue.is_none() && next.source.shares_address_with(&own.source),
            // It can still be corrected.
            Err(_) => true,
        });
        // The buffer of a restored shovel is that of the original.
        self.has_buffer && self.pause_cause != Some(PauseCause::Restore) && !is_taken_over
    }

    /// Deletes the buffer unless the current definition uses it. If there is such a definition, the
    /// buffer's messages are forwarded first.
    pub(super) async fn leave_buffer(
        &self,
        context: &LinkContext,
        definition: &Definition,
    ) -> Result<(), LinkError> {
        let successor = {
            let metadata = context.broker().metadata();
            let stored = metadata.parameter(COMPONENT, &self.vhost, &self.name);
            stored.map(|stored| Self::of(&metadata, stored))
        };
        if !self.abandons_buffer(successor.as_ref()) {
            return Ok(());
        }
        let is_changed = successor.is_some();
        match self.delete_buffer(context, definition, is_changed).await {
            // `orphans` deletes it.
            Err(_) if !is_changed && !may_be_remote(&definition.source.uris) => Ok(()),
            deleted => deleted,
        }
    }

    pub(super) async fn delete_buffer(
        &self,
        context: &LinkContext,
        definition: &Definition,
        forwards_first: bool,
    ) -> Result<(), LinkError> {
        let source = self.connect(context, &definition.source).await;
        let mut source = source.map_err(|error| error.context(SOURCE_UNREACHABLE))?;
        let buffer = buffer::of(context, &self.name, &definition.source, &mut source).await?;
        // The lock is held until the endpoint is closed.
        match buffer.lock(&mut source).await {
            Ok(_) => {}
            // It has read through an exclusive queue.
            Err(error) if is_not_allowed(&error) => return Ok(()),
            Err(error) => return Err(error),
        }
        buffer.unbind(&mut source).await?;
        let mut has_messages = false;
        for queue in [buffer.queue(), buffer.interim_queue()] {
            let Some(found) = find_queue(&mut source, &queue).await? else {
                continue;
            };
            if forwards_first && (found.message_count > 0 || found.consumer_count > 0) {
                has_messages = true;
            } else {
                source.delete_queue(queue).await?;
            }
        }
        if !has_messages {
            return Ok(());
        }
        let drained = self.drain(context, definition, source, &buffer).await;
        drained.map_err(|error| {
            let queue = buffer.queue();
            error.context(&format!(
                "queue '{queue}' of the former source still has messages; move them and delete it"
            ))
        })
    }

    async fn drain(
        &self,
        context: &LinkContext,
        definition: &Definition,
        source: Endpoint,
        buffer: &Buffer<'_>,
    ) -> Result<(), LinkError> {
        if self.is_paused {
            return Err(LinkError::new("the shovel was paused"));
        }
        let trusts_user_ids = source.uri().is_local() && !definition.properties.sets_user_id();
        let opening = self.reopen_destination(context, &definition.destination, trusts_user_ids);
        let destination = opening.await?;
        let (options, prefetch) = forward_options(definition, None);
        let arguments = definition.consumer_arguments.clone();
        let reader = reader(definition, buffer.queue(), arguments, options, prefetch);
        let rewriter = Rewriter::new(definition, self.hop(context, &source, &destination));
        let starting = Forwarder::new(context, source, destination, options, |message| {
            rewriter.rewrite(message);
            Verdict::Forward
        });
        let mut forwarder = starting.await?;
        if definition.drops_unroutable() {
            forwarder.drop_returned();
        }
        for queue in [buffer.queue(), buffer.interim_queue()] {
            reader.drain_and_delete(&mut forwarder, queue).await?;
        }
        Ok(())
    }
}
