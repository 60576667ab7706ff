//! `proxy_protocol`: the load balancers that pass on their clients' addresses.

use serde::{Deserialize, Serialize};

use crate::scalar::{AddressRange, ListenerName};

/// `proxy_protocol`: where a PROXY header is expected, and from whom.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProxyProtocol {
    /// The listeners that use the protocol.
    pub listeners: Vec<ListenerName>,
    /// The addresses of the proxies.
    pub trusted_sources: Vec<AddressRange>,
}
