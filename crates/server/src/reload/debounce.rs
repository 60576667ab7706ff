//! Detects changes to a set of files by polling.
//!
//! A change is reported only when two consecutive polls agree, so that a file is not read while it
//! is being written.

use settings::Fingerprint;

/// The fingerprints of a set of files when they were last read and when they were last polled.
pub(super) struct ChangeDetector {
    last_read: Fingerprint,
    last_polled: Fingerprint,
}

impl ChangeDetector {
    pub(super) fn new(now: Fingerprint) -> Self {
        Self {
            last_read: now.clone(),
            last_polled: now,
        }
    }

    /// Records that the files are being read now, with this fingerprint.
    pub(super) fn mark_read(&mut self, now: Fingerprint) {
        *self = Self::new(now);
    }

    /// Returns whether the files differ from what was last read and are unchanged since the
    /// previous poll. If so, marks them as read.
    pub(super) fn changed(&mut self, now: Fingerprint) -> bool {
        let rests = self.last_polled == now;
        let differs = self.last_read != now;
        if rests && differs {
            self.mark_read(now);
            return true;
        }
        self.last_polled = now;
        false
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_change_is_reported_once_after_the_file_is_stable() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("x.yaml");
        let print = |path: &Path| Fingerprint::of_files([path]);
        let mut watched = ChangeDetector::new(print(&file));
        assert!(!watched.changed(print(&file)));
        std::fs::write(&file, "one").expect("written");
        assert!(!watched.changed(print(&file)), "it may still be written");
        std::fs::write(&file, "one and a half").expect("written");
        assert!(!watched.changed(print(&file)), "it is still written");
        assert!(watched.changed(print(&file)));
        assert!(!watched.changed(print(&file)));
    }

    #[test]
    fn a_retargeted_symlink_is_a_change() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let at = |name: &str| dir.path().join(name);
        for version in ["v1", "v2"] {
            std::fs::create_dir(at(version)).expect("a directory");
            std::fs::write(at(version).join("p.yaml"), "same").expect("written");
        }
        let point_link_at = |to: &str| {
            let _ = std::fs::remove_file(at("..data"));
            std::os::unix::fs::symlink(at(to), at("..data")).expect("a link");
        };
        point_link_at("v1");
        std::os::unix::fs::symlink(at("..data").join("p.yaml"), at("p.yaml")).expect("a link");
        let print = || Fingerprint::of_policies(dir.path());
        let mut watched = ChangeDetector::new(print());
        point_link_at("v2");
        assert!(!watched.changed(print()));
        assert!(watched.changed(print()));
    }
}
