//! Handles the classes `confirm` and `tx`.

use amqp::protocol::confirm::AMQPMethod as Confirm;
use amqp::protocol::tx::AMQPMethod as Tx;

use super::{MethodContext, MethodResult};
use crate::protocol_error::ProtocolError;
use crate::reply;

pub(super) fn confirm(on: &mut MethodContext<'_>, method: &Confirm) -> MethodResult {
    match method {
        Confirm::Select(select) => {
            on.open.channel.confirm_select()?;
            on.reply_unless(select.nowait, reply::confirm_ok);
            Ok(())
        }
        Confirm::SelectOk(_) => Err(ProtocolError::UnimplementedMethod.into()),
    }
}

pub(super) async fn tx(on: &mut MethodContext<'_>, method: &Tx) -> MethodResult {
    match method {
        Tx::Select(_) => {
            on.open.channel.tx_select()?;
            on.reply(&reply::tx_select_ok());
        }
        Tx::Commit(_) => {
            if on.open.channel.tx_commit().await? {
                on.reply(&reply::tx_commit_ok());
            }
        }
        Tx::Rollback(_) => {
            on.open.channel.tx_rollback()?;
            on.reply(&reply::tx_rollback_ok());
        }
        Tx::SelectOk(_) | Tx::CommitOk(_) | Tx::RollbackOk(_) => {
            return Err(ProtocolError::UnimplementedMethod.into());
        }
    }
    Ok(())
}
