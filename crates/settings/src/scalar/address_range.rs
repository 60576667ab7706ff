//! A range of IP addresses: `10.0.0.5`, `10.0.0.0/24`, `2001:db8::/32`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use super::{ScalarError, serde_as_text};

/// The networks that the internet does not route: those of RFC 1918, the shared address space of
/// RFC 6598, IPv6's unique local addresses, and the link-local ones of both versions.
const PRIVATE: [&str; 7] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "169.254.0.0/16",
    "fc00::/7",
    "fe80::/10",
];

const LOOPBACK: [&str; 2] = ["127.0.0.0/8", "::1"];

/// One IP address, or a network in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange(IpNet);

impl AddressRange {
    pub(crate) const EXPECTED: &'static str =
        "an IP address such as 10.0.0.5, or a network such as 10.0.0.0/24";

    /// Returns the range as a network.
    pub fn network(self) -> IpNet {
        self.0
    }

    /// Returns the loopback and the private networks.
    pub fn local_and_private() -> Vec<Self> {
        let texts = LOOPBACK.iter().chain(&PRIVATE);
        let ranges = texts.map(|text| text.parse().expect("the constants are valid ranges"));
        ranges.collect()
    }

    /// Returns whether the address is in the range. An IPv4-mapped IPv6 address counts as IPv4.
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for AddressRange {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let error = || ScalarError::new(text, Self::EXPECTED);
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self(address.to_canonical().into()));
        }
        let network: IpNet = text.parse().map_err(|_| error())?;
        let (address, whole) = (network.addr(), network.trunc());
        if address.to_canonical() != address {
            return Err(error().hint("write an IPv4 network in IPv4 notation"));
        }
        // The notation of an interface's address would trust all its neighbours.
        if whole != network {
            let hint = format!("write {address} for one host, or {whole} for its whole network");
            return Err(error().hint(hint));
        }
        Ok(Self(network))
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        if self.0.prefix_len() == self.0.max_prefix_len() {
            write!(f, "{}", self.0.addr())
        } else {
            write!(f, "{}", self.0)
        }
    }
}

serde_as_text!(AddressRange);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_networks_are_read_and_ambiguous_forms_are_refused() {
        for text in [
            "10.0.0.5",
            "10.0.0.0/24",
            "0.0.0.0/0",
            "::1",
            "2001:db8::/32",
        ] {
            assert_eq!(text.parse::<AddressRange>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "proxy.example",
            "10.0.0.5/24",
            "10.0.0.0/33",
            "::ffff:10.0.0.0/120",
        ] {
            assert!(text.parse::<AddressRange>().is_err(), "{text}");
        }
    }
}
