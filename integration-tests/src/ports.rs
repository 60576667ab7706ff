//! Addresses for the nodes of a cluster, which must know each other's before they start.

use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// These lie below the ephemeral range, so the system assigns none before its node has bound it.
const PORTS: Range<u32> = 12_000..32_000;

/// Returns one unused loopback address per node.
pub fn free_addresses(nodes: u64) -> Vec<SocketAddr> {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let port = || {
        let tried = TRIED.fetch_add(1, Ordering::Relaxed);
        // The process id makes concurrent test processes start at different ports.
        let offset = std::process::id().wrapping_mul(997).wrapping_add(tried);
        (PORTS.start + offset % (PORTS.end - PORTS.start)) as u16
    };
    let free = std::iter::repeat_with(port).filter_map(|port| {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        TcpListener::bind(address).is_ok().then_some(address)
    });
    free.take(nodes as usize).collect()
}
