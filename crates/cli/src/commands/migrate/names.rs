//! The names of what a migration creates on the target. A later run recognises its objects by them.

/// The name of the federation upstream in each virtual host.
pub(super) const UPSTREAM: &str = "(migration)";
/// The tag of the links' consumers on the source.
pub(super) const CONSUMER_TAG: &str = "sluicectl-migrate";

const PREFIX: &str = "(migration";
/// The longest name that fits into the limit of 255 bytes together with a prefix.
const EMBEDDED_BYTES_MAX: usize = 230;

/// Returns whether a policy, an upstream or a shovel belongs to a migration.
pub(super) fn is_of_migration(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Returns the name of the shovel that drains a queue.
pub(super) fn shovel(queue: &str) -> String {
    format!("{UPSTREAM} {}", shortened(queue))
}

/// Returns the name of one of the policies that stand in for `base`, or for no policy.
pub(super) fn policy(number: usize, base: Option<&str>) -> String {
    match base {
        Some(base) => format!("{PREFIX} {number}) {}", shortened(base)),
        None => format!("{PREFIX} {number})"),
    }
}

/// Returns the shortened name of the policy that `policy` is, or stands in for.
pub(super) fn base_of(policy: &str) -> Option<String> {
    match policy.strip_prefix(PREFIX) {
        Some(rest) => rest.split_once(") ").map(|(_, base)| base.to_owned()),
        None => Some(shortened(policy)),
    }
}

/// Replaces the end of a long name with a hash (FNV-1a, which is the same in every release).
pub(super) fn shortened(name: &str) -> String {
    if name.len() <= EMBEDDED_BYTES_MAX {
        return name.to_owned();
    }
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    let kept = name.floor_char_boundary(EMBEDDED_BYTES_MAX - 17);
    format!("{}~{hash:016x}", &name[..kept])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_fit_and_stay_distinct() {
        let [one, other] = ["a", "b"].map(|end| "é".repeat(127) + end);
        assert_ne!(shovel(&one), shovel(&other));
        assert!(shovel(&one).len() <= 255 && policy(10_000, Some(&one)).len() <= 255);
        assert_eq!(base_of(&policy(2, Some(&one))), base_of(&one));
    }

    #[test]
    fn a_policy_names_the_one_that_it_stands_in_for() {
        assert_eq!(base_of(&policy(1, Some("a) b"))).as_deref(), Some("a) b"));
        assert_eq!(base_of(&policy(1, None)), None);
    }
}
