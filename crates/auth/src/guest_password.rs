//! Where an account may log in from if it has the password that everybody knows.

use std::net::IpAddr;

use settings::{AddressRange, Auth};

/// The name and the password of RabbitMQ's default user.
pub(crate) const GUEST: &str = "guest";

/// The addresses from which an account with the password `guest` may log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuestPasswordFrom {
    /// Only this machine.
    Loopback,
    /// This machine and the private networks.
    PrivateNetworks,
    /// Every address.
    Anywhere,
}

impl GuestPasswordFrom {
    /// Returns what the settings allow. An operator who lists the loopback users and leaves out
    /// `guest` has chosen to offer the well-known login. A list with `guest` opens nothing.
    pub fn of(auth: &Auth) -> Self {
        match &auth.loopback_users {
            Some(listed) if !listed.iter().any(|user| user == GUEST) => Self::Anywhere,
            _ if auth.guest_from_private_networks => Self::PrivateNetworks,
            _ => Self::Loopback,
        }
    }

    pub(crate) fn admits(self, peer: IpAddr) -> bool {
        match self {
            Self::Loopback => peer.to_canonical().is_loopback(),
            Self::PrivateNetworks => {
                let ranges = AddressRange::local_and_private();
                ranges.iter().any(|range| range.contains(peer))
            }
            Self::Anywhere => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_local_private_or_public() {
        let local = "127.0.0.1 127.9.9.9 ::1 ::ffff:127.0.0.1";
        let private = "10.0.0.1 172.16.0.1 172.31.255.255 192.168.1.1 100.64.0.1 100.127.255.255 \
                       169.254.0.1 fd00::1 fe80::1 ::ffff:172.17.0.1";
        let public = "0.0.0.0 :: 192.0.2.7 172.15.255.255 172.32.0.0 100.63.255.255 100.128.0.0 \
                      2001:db8::1 ::ffff:192.0.2.7 ::10.0.0.1";
        for (addresses, expected) in [
            (local, [true, true, true]),
            (private, [false, true, true]),
            (public, [false, false, true]),
        ] {
            for address in addresses.split(' ') {
                let peer: IpAddr = address.parse().expect("an address");
                let rules = [
                    GuestPasswordFrom::Loopback,
                    GuestPasswordFrom::PrivateNetworks,
                    GuestPasswordFrom::Anywhere,
                ];
                assert_eq!(rules.map(|rule| rule.admits(peer)), expected, "{address}");
            }
        }
    }
}
