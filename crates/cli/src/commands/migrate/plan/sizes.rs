//! Finds messages that are too large for the target. A broker reports only the total of each queue.

use serde_json::Value;
use settings::ByteSize;

use crate::failure::Result;
use crate::output::bytes;
use crate::queue_counts;
use crate::untyped::string;

use super::super::brokers::Brokers;
use super::super::import::item;
use super::super::queues::{Queues, id_of};
use super::{CONFIGURATION, Report};

/// RabbitMQ does not report its limit. These are the defaults.
const RABBITMQ_3_LIMIT: u64 = 128 << 20;
const RABBITMQ_4_LIMIT: u64 = 16 << 20;

pub(super) fn check(brokers: &Brokers, queues: &Queues, report: &mut Report) -> Result<()> {
    let source = &brokers.source;
    let Some(limit) = size_limit(&brokers.target.get(CONFIGURATION)?) else {
        return Ok(());
    };
    let source_limit = if source.is_sluicemq() {
        size_limit(&source.get(CONFIGURATION)?).unwrap_or(limit)
    } else if string(&source.overview, "product_version").starts_with("3.") {
        RABBITMQ_3_LIMIT
    } else {
        RABBITMQ_4_LIMIT
    };
    let advice = format!(
        "above {} stops its link; raise limits.max_message_size here",
        bytes(limit)
    );
    if source_limit > limit {
        let reason = format!(
            "the old broker may accept messages of up to {}, and one {advice}",
            bytes(source_limit)
        );
        let finding = item("setting", "", "max_message_size", reason);
        report.differences.push(finding);
    }
    for listed in source.list("/api/queues?columns=vhost,name,state,messages,message_bytes")? {
        let id = id_of(&listed);
        if queues.get(&id).is_none_or(|queue| queue.excluded.is_some()) {
            continue;
        }
        let count = |field: &str| queue_counts::known(&listed, field).unwrap_or(0);
        let (messages, total) = (count("messages"), count("message_bytes"));
        if messages > 0 && total.div_ceil(messages) > limit {
            let reason = format!("it has a message that is too large, and one {advice}");
            report.blockers.push(item("queue", &id.0, &id.1, reason));
        } else if total > limit && source_limit > limit {
            let reason = format!("it may have a message that is too large, and one {advice}");
            report.differences.push(item("queue", &id.0, &id.1, reason));
        }
    }
    Ok(())
}

fn size_limit(configuration: &Value) -> Option<u64> {
    let limit = &configuration["limits"]["max_message_size"];
    let parsed = limit
        .as_str()
        .and_then(|size| size.parse::<ByteSize>().ok());
    parsed.map(ByteSize::as_bytes).or(limit.as_u64())
}
