//! Waiting until something holds that others bring about.

use tokio::sync::Notify;

/// Returns when it holds. Whoever changes what it looks at wakes all that wait afterwards.
pub(crate) async fn until(news: &Notify, holds: impl Fn() -> bool) {
    loop {
        // Listened for before the look, so that nothing is missed between the two.
        let woken = news.notified();
        if holds() {
            return;
        }
        woken.await;
    }
}
