//! Counters with their rates.

use serde::{Deserialize, Serialize};

/// A counter's rate of change. Samples and averages are included only on request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Rate {
    /// Per second, over the last interval.
    pub rate: f64,
    /// Mean of the samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avg: Option<f64>,
    /// Per second, over all samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avg_rate: Option<f64>,
    /// Samples, newest first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub samples: Option<Vec<Sample>>,
}

/// A counter's value at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Sample {
    /// The value.
    pub sample: u64,
    /// Milliseconds since the epoch.
    pub timestamp: u64,
}

macro_rules! message_stats {
    ($($(#[$doc:meta])* $counter:ident $details:ident,)*) => {
        /// Message counters and rates. A counter is absent if it does not apply, or before its
        /// first event.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(default)]
        pub struct MessageStats {
            $(
                $(#[$doc])*
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $counter: Option<u64>,
                /// Rate of change of the counter.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $details: Option<Rate>,
            )*
        }
    };
}

message_stats! {
    /// Acknowledged by consumers.
    ack ack_details,
    /// Confirmed to publishers.
    confirm confirm_details,
    /// Delivered to consumers in manual acknowledgement mode.
    deliver deliver_details,
    /// Delivered to consumers or fetched with `basic.get`, in either acknowledgement mode.
    deliver_get deliver_get_details,
    /// Delivered to consumers in automatic acknowledgement mode.
    deliver_no_ack deliver_no_ack_details,
    /// Unroutable and dropped.
    drop_unroutable drop_unroutable_details,
    /// Fetched with `basic.get` in manual acknowledgement mode.
    get get_details,
    /// `basic.get` calls that found the queue empty.
    get_empty get_empty_details,
    /// Fetched with `basic.get` in automatic acknowledgement mode.
    get_no_ack get_no_ack_details,
    /// Published.
    publish publish_details,
    /// Published to an exchange.
    publish_in publish_in_details,
    /// Routed from an exchange to a queue.
    publish_out publish_out_details,
    /// Redelivered.
    redeliver redeliver_details,
    /// Unroutable and returned.
    return_unroutable return_unroutable_details,
    /// Read from segments.
    disk_reads disk_reads_details,
    /// Written to the journal.
    disk_writes disk_writes_details,
}
