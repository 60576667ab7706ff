//! Divides a limit among users of different sizes, so that a large one cannot displace a small one.

/// Returns the most that any of `sizes` may have of `total`. The largest ones get equal parts of
/// what the others leave.
pub(crate) fn max_min_share(total: u64, sizes: &mut [u64]) -> u64 {
    let (mut left, mut users) = (total, sizes.len().max(1) as u64);
    sizes.sort_unstable();
    for size in sizes.iter().copied() {
        if users == 1 || size > left / users {
            break;
        }
        left -= size;
        users -= 1;
    }
    left / users
}
