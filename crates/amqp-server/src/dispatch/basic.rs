//! Handles class `basic`, except for publish, ack, nack and reject, which take the fast path.

use amqp::protocol::basic::{self, AMQPMethod as Basic};
use amqp::{BasicGetOk, Table};
use broker::Consume;
use broker_core::{ConsumerTag, Refusal};

use super::{MethodContext, MethodResult, queue_name};
use crate::protocol_error::ProtocolError;
use crate::reply;

pub(super) async fn basic(
    on: &mut MethodContext<'_>,
    method: Basic,
    table: Table,
    payload: &[u8],
) -> MethodResult {
    match method {
        Basic::Qos(qos) => {
            let (size, count) = (prefetch_size(payload), qos.prefetch_count);
            if qos.global { on.open.channel.qos_global(size, count).await? } else { on.open.channel.qos(size, count)? }
            on.reply(&reply::qos_ok());
            Ok(())
        }
        Basic::Consume(call) => consume(on, call, table).await,
        Basic::Cancel(cancel) => {
            on.open.channel.cancel(cancel.consumer_tag.as_str()).await;
            let ok = || reply::cancel_ok(cancel.consumer_tag.as_str());
            on.reply_unless(cancel.nowait, ok);
            Ok(())
        }
        // The broker has ended the consumer before it sent its cancel. A new one may have the tag by now.
        // rabbitmq: capability accept_consumer_cancel_ok
        Basic::CancelOk(_) => Ok(()),
        Basic::Get(call) => get(on, &call).await,
        Basic::Recover(recover) => {
            on.open.channel.recover(recover.requeue)?;
            on.reply(&reply::recover_ok());
            Ok(())
        }
        Basic::RecoverAsync(recover) => Ok(on.open.channel.recover(recover.requeue)?),
        Basic::QosOk(_)
        | Basic::ConsumeOk(_)
        | Basic::Return(_)
        | Basic::Deliver(_)
        | Basic::GetOk(_)
        | Basic::GetEmpty(_)
        | Basic::RecoverOk(_)
        // `frame_handler` decodes and executes these, so they do not get here.
        | Basic::Publish(_)
        | Basic::Ack(_)
        | Basic::Reject(_)
        | Basic::Nack(_) => Err(ProtocolError::UnimplementedMethod.into()),
    }
}

/// Reads the first argument of `basic.qos`, which `amq-protocol` omits.
fn prefetch_size(payload: &[u8]) -> u32 {
    match payload.get(4..8) {
        Some(&[a, b, c, d]) => u32::from_be_bytes([a, b, c, d]),
        _ => 0,
    }
}

async fn consume(on: &mut MethodContext<'_>, call: basic::Consume, table: Table) -> MethodResult {
    let tag = on
        .open
        .channel
        .consume(Consume {
            queue: queue_name(&call.queue),
            consumer_tag: ConsumerTag::new(call.consumer_tag.as_str()),
            no_ack: call.no_ack,
            exclusive: call.exclusive,
            arguments: table,
        })
        .await?;
    if !call.nowait {
        let consume_ok = reply::consume_ok(tag.as_str());
        on.outbox
            .defer_reply(on.number, Some(tag.clone()), consume_ok);
    }
    on.open.channel.start_consumer(&tag);
    on.open.channel.await_consumer_start(&tag).await;
    on.outbox.send_deferred_reply();
    Ok(())
}

async fn get(on: &mut MethodContext<'_>, call: &basic::Get) -> MethodResult {
    let Some(message) = on
        .open
        .channel
        .get(queue_name(&call.queue), call.no_ack)
        .await?
    else {
        on.reply(&reply::get_empty());
        return Ok(());
    };
    let replied = message.with_view(|view| {
        let get_ok = BasicGetOk {
            delivery_tag: message.delivery_tag,
            redelivered: message.redelivered,
            exchange: view.exchange.as_bytes(),
            routing_key: &view.routing_key.bytes(),
            message_count: message.message_count,
        };
        on.outbox.get_ok(on.number, &get_ok, &view)
    });
    let waiting_bytes = replied.ok_or_else(|| Refusal::Broken {
        what: "failed to read a stored message".into(),
    })?;
    on.open.channel.after_get(waiting_bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefetch_size_is_read_from_the_payload() {
        assert_eq!(prefetch_size(&[0, 60, 0, 10, 0, 0, 1, 2, 0, 5, 0]), 258);
        assert_eq!(prefetch_size(&[0, 60, 0, 10]), 0);
    }
}
