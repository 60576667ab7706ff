//! `policymaker_links`: restrictions on the links of users who are not administrators.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::scalar::AddressRange;

/// `policymaker_links`: what their shovels and upstreams may use to reach a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicymakerLinks {
    /// The addresses that they may connect to.
    pub allowed_addresses: Vec<AddressRange>,
    /// The directory that must hold their TLS files.
    pub tls_directory: Option<PathBuf>,
}

impl Default for PolicymakerLinks {
    fn default() -> Self {
        let range = |text: &str| -> AddressRange { text.parse().expect("the network is valid") };
        Self {
            allowed_addresses: vec![range("0.0.0.0/0"), range("::/0")],
            tls_directory: None,
        }
    }
}
