//! Queue declarations that release 0.1.0 refused and this release accepts.
//!
//! Refused changes are in the log too. Accepting one in a replay would shift the ids of all later
//! queues, and so misplace their messages. A declaration with such arguments therefore creates a
//! queue only if it was logged with `"revision": 2`, which is written once all nodes know it.

use broker_core::Refusal;
use broker_core::arguments::refused_by_first_release;
use broker_core::metadata::{Metadata, MetadataChange};
use serde::Deserialize;

const REVISION: u32 = 2;

#[derive(Deserialize)]
struct LoggedRevision {
    revision: u32,
}

/// Returns the revision to log with a change, if it needs one and all nodes understand it.
pub(super) fn for_change(
    change: &MetadataChange,
    is_upgraded: impl FnOnce() -> bool,
) -> Option<u32> {
    let MetadataChange::DeclareQueue(wanted) = change else {
        return None;
    };
    (refused_by_first_release(&wanted.arguments).is_some() && is_upgraded()).then_some(REVISION)
}

/// Refuses a change, logged as `json`, that would create a queue which release 0.1.0 refused to
/// create.
pub(super) fn check(
    metadata: &Metadata,
    change: &MetadataChange,
    json: &[u8],
) -> Result<(), Refusal> {
    let MetadataChange::DeclareQueue(wanted) = change else {
        return Ok(());
    };
    let Some(argument) = refused_by_first_release(&wanted.arguments) else {
        return Ok(());
    };
    let is_revised = serde_json::from_slice::<LoggedRevision>(json)
        .is_ok_and(|logged| logged.revision >= REVISION);
    let vhost = metadata.vhost(&wanted.vhost)?;
    if is_revised || vhost.queue(wanted.queue.as_str()).is_some() {
        return Ok(());
    }
    metadata.check(change)?;
    Err(Refusal::UpgradeUnfinished {
        what: format!("this value of '{argument}' for queue '{}'", wanted.queue).into(),
    })
}

#[cfg(test)]
mod tests {
    use amqp::{Table, Value};
    use broker_core::metadata::{QueueDeclaration, VhostRecord};
    use broker_core::{QueueName, VhostName};

    use super::*;
    use crate::metadata::json::{read_change, write_change};

    fn declaration(argument: &str, value: Value) -> MetadataChange {
        let mut arguments = Table::new();
        arguments.insert("x-dead-letter-exchange", "");
        arguments.insert(argument, value);
        MetadataChange::DeclareQueue(QueueDeclaration {
            vhost: VhostName::new("/"),
            queue: QueueName::new("q"),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments,
            connection: None,
            user: None,
            node: Default::default(),
            groups: 1,
            group: None,
        })
    }

    #[test]
    fn a_declaration_that_the_first_release_refused_stays_refused_in_a_replay() {
        let mut metadata = Metadata::default();
        let put_vhost = MetadataChange::PutVhost {
            vhost: VhostName::new("/"),
            record: VhostRecord::default(),
        };
        metadata.apply(&put_vhost).unwrap();
        let binary = Value::LongString(b"\xff"[..].into());
        for (change, was_refused) in [
            (declaration("x-queue-master-locator", "random".into()), true),
            (declaration("x-dead-letter-routing-key", binary), true),
            (declaration("x-dead-letter-routing-key", "k".into()), false),
        ] {
            let old = write_change(&change, None, for_change(&change, || false)).unwrap();
            assert_eq!(old, serde_json::to_vec(&change).unwrap());
            assert_eq!(check(&metadata, &change, &old).is_err(), was_refused);
            let new = write_change(&change, None, for_change(&change, || true)).unwrap();
            assert_eq!(read_change(&new).unwrap(), change);
            assert!(check(&metadata, &change, &new).is_ok());
        }
    }
}
