//! Assigns each link to a node by rendezvous hashing.
//!
//! Nodes that see the same peers reach the same result without talking to each other, and a node
//! that leaves or returns moves only its own links. All releases must compute the same scores.

use crate::status::LinkId;

/// Returns the one of `nodes` that runs the link.
pub(crate) fn owner(link: &LinkId, nodes: &[u64]) -> Option<u64> {
    let names = [link.vhost.as_str(), "\0", link.name.as_str()];
    // FNV-1a
    let bytes = names.into_iter().flat_map(str::bytes);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let nodes = nodes.iter().copied();
    nodes.max_by_key(|node| mix(hash ^ mix(*node)))
}

/// The finalizer of SplitMix64. It is a bijection, so no two nodes get the same score.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::LinkKind;

    #[test]
    fn links_are_spread_and_only_those_of_a_lost_node_move() {
        let mut counts = [0; 4];
        for number in 0..300 {
            let link = LinkId {
                kind: LinkKind::Shovel,
                vhost: "/".into(),
                name: format!("link-{number}"),
            };
            let before = owner(&link, &[1, 2, 3]).unwrap();
            assert_eq!(owner(&link, &[3, 1, 2]), Some(before));
            assert!(before == 3 || owner(&link, &[1, 2]) == Some(before));
            assert_eq!(owner(&link, &[]), None);
            counts[before as usize] += 1;
        }
        assert!(counts[1..].iter().all(|count| *count > 50), "{counts:?}");
    }
}
