//! The deduplication settings of RabbitMQ's plugin and of LavinMQ, and what replaces them here.

/// Their policy key and exchange argument, and the plugin's exchange type.
pub(crate) const DEDUPLICATION: &str = "x-message-deduplication";

/// Returns what to use instead of a policy key, an argument or an exchange type that is unknown here.
pub(crate) fn replacement(name: &str) -> Option<&'static str> {
    Some(match name {
        DEDUPLICATION => "set the policy key message-deduplication for the queues",
        "x-deduplication-header" => "set the policy key deduplication-header for the queues",
        "x-cache-ttl" => {
            "set the policy key deduplication-window for the queues; a key is also known for as long \
             as its message is in the queue"
        }
        "x-cache-size" => "set the policy key deduplication-max-keys for the queues",
        "x-cache-persistence" => "use quorum queues or persistent messages, whose keys are stored",
        _ => return None,
    })
}

/// Returns the text that follows an error about these unknown names. It is empty for most.
pub fn advice<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let advise = |name: &str| Some(format!("; instead of {name}, {}", replacement(name)?));
    names.into_iter().filter_map(advise).collect()
}
