//! Waiting for a condition that other tasks make true.

use tokio::sync::Notify;

/// Waits until `holds` returns true. Code that changes the condition must call `notify_waiters` on
/// `changed` afterwards.
pub(crate) async fn until(changed: &Notify, holds: impl Fn() -> bool) {
    loop {
        // Register before checking, so that no notification is lost in between.
        let woken = changed.notified();
        if holds() {
            return;
        }
        woken.await;
    }
}
