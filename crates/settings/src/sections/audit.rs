//! `audit`: the outputs of the audit trail.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::scalar::ByteSize;

/// `audit`: the audit file and the event exchange.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Audit {
    /// The file that records are appended to, if any.
    pub file: Option<PathBuf>,
    /// The size at which that file is rotated.
    pub file_size: ByteSize,
    /// The number of rotated files that are kept.
    pub files_kept: u32,
    /// Whether events are published to `amq.rabbitmq.event`.
    pub event_exchange: bool,
    /// Whether users without the tag `monitoring` or `administrator` may use that exchange.
    pub event_exchange_for_all_users: bool,
    /// The virtual host of that exchange. Defaults to that of the first user.
    pub event_vhost: Option<String>,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            file: None,
            file_size: ByteSize::mib(64),
            files_kept: 5,
            event_exchange: true,
            event_exchange_for_all_users: false,
            event_vhost: None,
        }
    }
}
