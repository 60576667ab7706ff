//! Tells a queue's counts from unknown ones, which must not be taken for zero.

use management_api::Client;
use serde_json::Value;

use crate::output::count_of;
use crate::untyped::string;

/// The states in which a queue's counts mean nothing. RabbitMQ can still report some.
const STATES_WITHOUT_COUNTS: [&str; 4] = ["down", "crashed", "stopped", "minority"];

/// Returns one of a queue's counts, or `None` if it is unknown.
pub(crate) fn known(queue: &Value, field: &str) -> Option<u64> {
    let state = string(queue, "state");
    let has_counts = !STATES_WITHOUT_COUNTS.contains(&state);
    queue[field].as_u64().filter(|_| has_counts)
}

/// Returns how many queues in the list at `path` have unknown counts, or `None` if the request
/// fails.
pub(crate) fn unknown_queues(client: &Client, path: &str) -> Option<u64> {
    let query = "page=1&page_size=1&columns=name,messages&filter=messages%3Dnull";
    let page = client.get(&format!("{path}?{query}")).ok()?;
    // A broker that ignores the filter returns queues that have counts.
    if page["items"][0]["messages"].is_u64() {
        return None;
    }
    page["filtered_count"].as_u64()
}

/// Says that the counts of this many queues are unknown. Returns `None` if there are none.
pub(crate) fn unknown_text(queues: u64) -> Option<String> {
    (queues > 0).then(|| format!("the counts of {} are unknown", count_of(queues, "queues")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_count_is_unknown_if_it_is_absent_or_the_queue_is_unavailable() {
        let messages = |queue: Value| known(&queue, "messages");
        assert_eq!(messages(json!({"state": "paused", "messages": 0})), Some(0));
        assert_eq!(messages(json!({"state": "running"})), None);
        assert_eq!(messages(json!({"state": "minority", "messages": 0})), None);
    }
}
