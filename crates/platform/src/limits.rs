//! The resource limits of this process. `None` means unlimited.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Where the search for an open files limit starts when the system refuses its own hard limit.
const OPEN_FILES_SEARCH_START: u64 = 1 << 20;

/// Returns how many file descriptors this process may have open.
pub fn open_files_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Returns how many processes this process's user may have. On Linux, threads count too.
pub fn threads_limit() -> Option<u64> {
    getrlimit(Resource::Nproc).current
}

/// Raises the open files limit as far as the system allows, and returns the new limit.
///
/// Shells and many containers set a soft limit of 1,024 (macOS: 256) and allow far more.
pub fn raise_open_files_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    highest_accepted(limit, |current| {
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
    })
}

/// Tries the hard limit, then ever smaller values. macOS reports an unlimited hard limit, but
/// refuses a soft limit above `kern.maxfilesperproc`.
fn highest_accepted(limit: Rlimit, set: impl Fn(Option<u64>) -> bool) -> Option<u64> {
    let current = limit.current?;
    if set(limit.maximum) {
        return limit.maximum;
    }
    let start = limit.maximum.unwrap_or(OPEN_FILES_SEARCH_START);
    std::iter::successors(Some(start), |value| Some(value / 2))
        .take_while(|value| *value > current)
        .find(|value| set(Some(*value)))
        .or(Some(current))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACOS: Rlimit = Rlimit {
        current: Some(256),
        maximum: None,
    };

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_limit() {
        let hard_limit = getrlimit(Resource::Nofile).maximum;
        let raised = raise_open_files_limit();
        assert_eq!(open_files_limit(), raised);
        if cfg!(target_os = "linux") {
            assert_eq!(raised, hard_limit);
        }
    }

    #[test]
    fn a_refused_hard_limit_falls_back_to_a_lower_value() {
        let up_to_24576 = |value: Option<u64>| value.is_some_and(|value| value <= 24_576);
        assert_eq!(highest_accepted(MACOS, up_to_24576), Some(16_384));
        assert_eq!(highest_accepted(MACOS, |_| false), Some(256));
    }
}
