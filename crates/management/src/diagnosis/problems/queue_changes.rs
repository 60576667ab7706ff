//! Reports refused declarations, and overrides that stay beyond their end time.

use std::collections::BTreeSet;

use broker::admin::DifferingDeclaration;
use broker_core::metadata::{Metadata, MetadataChange, QueueRecord};
use broker_core::policy_value::PolicyValue;
use broker_core::settings::QueueKind;
use broker_core::{Refusal, arguments, setting_table};
use management_api::risk_checks::{queue_command, quoted};
use serde_json::json;

use super::Check;
use crate::base::time::to_wall_ms;
use crate::findings::{Condition, QueueCondition, RefusedDeclaration};

/// How long a refusal is reported.
const REPORTED_FOR_MS: u64 = 15 * 60_000;
/// The broker needs less than this to end a policy.
const OVERDUE_AFTER_MS: u64 = 5_000;

pub(super) fn run(check: &mut Check<'_>) {
    let broker = check.api.broker();
    let mut refused = broker.differing_declarations();
    refused.retain(|own| own.was_refused && check.elapsed_ms(own.last_at.0) < REPORTED_FOR_MS);
    refused.sort_by_key(|own| std::cmp::Reverse(own.last_at));
    let (metadata, mut reported) = (broker.metadata(), BTreeSet::new());
    for own in refused {
        let since_ms = own.first_at.0;
        if let Some(record) = metadata.queue_by_id(own.queue)
            && let Some(found) = still_refused(&metadata, record, own)
            && reported.insert(record.id)
        {
            let condition = QueueCondition::DeclarationRefused(Box::new(found));
            check.add(Condition::Queue(record.clone(), condition), since_ms);
        }
    }
    let wall_ms = to_wall_ms(check.now_ms);
    for change in metadata.due_policy_ends(wall_ms.saturating_sub(OVERDUE_AFTER_MS)) {
        if let MetadataChange::EndPolicy {
            vhost,
            name,
            until_ms,
        } = change
            && let Ok(vhost) = metadata.vhost(&vhost)
            && let Some(record) = vhost
                .queues()
                .find(|own| own.additive_policies.iter().any(|own| **own == *name))
        {
            let condition = QueueCondition::OverrideOverdue {
                policy: name.into(),
            };
            let since_ms = check.now_ms.saturating_sub(wall_ms - until_ms);
            check.add(Condition::Queue(record.clone(), condition), since_ms);
        }
    }
}

/// Returns `None` if the queue would accept the declaration now.
fn still_refused(
    metadata: &Metadata,
    record: &QueueRecord,
    found: DifferingDeclaration,
) -> Option<RefusedDeclaration> {
    let wanted = found.declaration;
    let refusal = metadata
        .check(&MetadataChange::DeclareQueue(wanted.clone()))
        .err()?;
    let Refusal::InequivalentArgument {
        key, difference, ..
    } = refusal
    else {
        return None;
    };
    // A change cannot add an argument that the broker does not know, and need not.
    let mut arguments = (*record.arguments).clone();
    let mut options = String::new();
    for (name, kinds) in setting_table::SETTINGS
        .iter()
        .flat_map(|own| own.argument_names())
    {
        let [old, new] =
            [&*record.arguments, &wanted.arguments].map(|own| own.get(name).map(PolicyValue::from));
        if old == new || !kinds.contains(&record.kind) || name == arguments::QUEUE_TYPE {
            continue;
        }
        match wanted.arguments.get(name) {
            Some(value) => {
                arguments.insert(name, value.clone());
                options += &format!(" --arg {}", quoted(&format!("{name}={}", json!(new))));
            }
            None => {
                arguments.remove(name);
                options += &format!(" --remove {name}");
            }
        }
    }
    let change = MetadataChange::SetQueueArguments {
        vhost: record.vhost.clone(),
        queue: record.name.clone(),
        arguments,
    };
    let is_changeable = setting_table::find_argument(&key).is_some()
        && *key != *arguments::QUEUE_TYPE
        && metadata.check(&change).is_ok();
    // People paste advice unread, and the client may be the one that is wrong.
    let command = if is_changeable {
        Some(format!("sluicectl queue set-arguments --dry-run{options}"))
    } else {
        let kind = wanted.arguments.get(arguments::QUEUE_TYPE);
        let is_convertible = kind.and_then(|kind| kind.as_str()) == Some(QueueKind::Quorum.name())
            && metadata
                .check_conversion(&record.vhost, &record.name)
                .is_ok();
        is_convertible.then(|| "sluicectl queue convert --dry-run".to_owned())
    };
    Some(RefusedDeclaration {
        user: wanted.user.map(|own| own.to_string()).unwrap_or_default(),
        client: found.client,
        count: found.count,
        difference: format!("{key}: {difference}"),
        command: command
            .map(|command| queue_command(&command, record.name.as_str(), record.vhost.as_str())),
    })
}

/// Returns the cause and the next step. Only monitors are told the client.
pub(super) fn describe(found: &RefusedDeclaration, names_client: bool) -> (String, String) {
    let client = if names_client {
        format!("client '{}' of user '{}'", found.client, found.user)
    } else {
        "a client".to_owned()
    };
    let next = match &found.command {
        Some(command) => format!("correct the client, or give the queue its arguments: `{command}` shows the change, and makes it without that option"),
        None => "correct the client; this cannot change in an existing queue, so otherwise declare a new \
                 one and move the messages with `sluicectl move`"
            .to_owned(),
    };
    (
        format!("{client} declares it with another {}", found.difference),
        next,
    )
}
