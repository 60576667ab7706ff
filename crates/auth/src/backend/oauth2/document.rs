//! Keeps something that a provider publishes, and limits how often it is fetched.
//!
//! One fetch runs at a time, in a task of its own, and everybody who needs it waits for that one.
//! A fetch that fails leaves the earlier content in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use tokio::sync::watch;

/// Where a [`Document`] comes from.
#[async_trait]
pub(super) trait Source<T>: Send + Sync {
    async fn fetch(&self) -> Result<T, String>;
}

/// When a [`Document`] is fetched.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    /// The time for one fetch.
    pub(super) timeout: Duration,
    /// The least time between two fetches that fail, or that do not bring what was wanted.
    pub(super) retry_interval: Duration,
    /// The age at which the content is fetched again.
    pub(super) refresh_interval: Duration,
}

struct State<T> {
    content: Option<Arc<T>>,
    /// Why the last fetch failed, if it did.
    failure: Option<String>,
    is_fetching: bool,
    /// When the last fetch ended.
    fetched_at: Option<Instant>,
    /// When a fetch was last started to find something, unless it was found.
    searched_at: Option<Instant>,
}

/// The latest content from a [`Source`].
pub(super) struct Document<T> {
    source: Arc<dyn Source<T>>,
    schedule: Schedule,
    state: Arc<watch::Sender<State<T>>>,
}

impl<T: Send + Sync + 'static> Document<T> {
    pub(super) fn new(source: Arc<dyn Source<T>>, schedule: Schedule) -> Self {
        let state = State {
            content: None,
            failure: None,
            is_fetching: false,
            fetched_at: None,
            searched_at: None,
        };
        Self {
            source,
            schedule,
            state: Arc::new(watch::Sender::new(state)),
        }
    }

    /// Returns the content of the last fetch that succeeded.
    pub(super) fn content(&self) -> Option<Arc<T>> {
        self.state.borrow().content.clone()
    }

    /// Fetches the content if it is missing or old. Fails if the last fetch has failed.
    pub(super) async fn renew(&self) -> Result<(), String> {
        let schedule = self.schedule;
        self.fetch_if(|state| {
            let interval = match state.failure {
                Some(_) => schedule.retry_interval,
                None => schedule.refresh_interval,
            };
            is_older(state.fetched_at, interval)
        })
        .await
    }

    /// Looks for something in the content, and fetches the content again if it is not there.
    /// Clients decide what is looked for, so only searches that succeed may follow each other
    /// without a pause.
    pub(super) async fn search<R>(
        &self,
        find: impl Fn(&T) -> Option<R>,
    ) -> Result<Option<R>, String> {
        if let Some(found) = self.content().and_then(|content| find(&content)) {
            return Ok(Some(found));
        }
        let interval = self.schedule.retry_interval;
        self.fetch_if(|state| {
            let is_due = is_older(state.searched_at, interval);
            if is_due {
                state.searched_at = Some(Instant::now());
            }
            is_due
        })
        .await?;
        let found = self.content().and_then(|content| find(&content));
        if found.is_some() {
            self.state.send_modify(|state| state.searched_at = None);
        }
        Ok(found)
    }

    /// Starts a fetch if none is running and one is due, and waits until none is running.
    async fn fetch_if(&self, is_due: impl FnOnce(&mut State<T>) -> bool) -> Result<(), String> {
        let starts = self.state.send_if_modified(|state| {
            let starts = !state.is_fetching && is_due(state);
            state.is_fetching |= starts;
            starts
        });
        if starts {
            let (source, state) = (self.source.clone(), self.state.clone());
            tokio::spawn(fetch(source, state, self.schedule.timeout));
        }
        let mut changes = self.state.subscribe();
        let idle = changes.wait_for(|state| !state.is_fetching).await;
        let failure = idle.ok().and_then(|state| state.failure.clone());
        failure.map_or(Ok(()), Err)
    }
}

async fn fetch<T>(
    source: Arc<dyn Source<T>>,
    state: Arc<watch::Sender<State<T>>>,
    timeout: Duration,
) {
    let fetched = tokio::time::timeout(timeout, source.fetch()).await;
    let fetched = fetched.unwrap_or_else(|_| Err(format!("no answer within {timeout:?}")));
    state.send_modify(|state| {
        state.is_fetching = false;
        state.fetched_at = Some(Instant::now());
        state.failure = None;
        match fetched {
            Ok(content) => state.content = Some(Arc::new(content)),
            Err(why) => state.failure = Some(why),
        }
    });
}

fn is_older(moment: Option<Instant>, age: Duration) -> bool {
    moment.is_none_or(|moment| moment.elapsed() >= age)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Publishes the number of the fetch, and fails from the fetch `fails_from` on.
    struct Counter {
        fetches: AtomicU32,
        fails_from: u32,
    }

    #[async_trait]
    impl Source<u32> for Counter {
        async fn fetch(&self) -> Result<u32, String> {
            tokio::task::yield_now().await;
            let number = self.fetches.fetch_add(1, Ordering::Relaxed) + 1;
            if number < self.fails_from {
                Ok(number)
            } else {
                Err("down".to_owned())
            }
        }
    }

    fn document(fails_from: u32, refresh_interval: Duration) -> (Arc<Counter>, Document<u32>) {
        let fetches = AtomicU32::new(0);
        let counter = Arc::new(Counter {
            fetches,
            fails_from,
        });
        let schedule = Schedule {
            timeout: HOUR,
            retry_interval: HOUR,
            refresh_interval,
        };
        (counter.clone(), Document::<u32>::new(counter, schedule))
    }

    async fn has(document: &Document<u32>, wanted: u32) -> Result<bool, String> {
        let found = document.search(|number| (*number == wanted).then_some(()));
        Ok(found.await?.is_some())
    }

    #[tokio::test]
    async fn new_content_is_found_at_once_and_failed_searches_are_rate_limited() {
        let (counter, document) = document(u32::MAX, HOUR);
        let together = tokio::join!(has(&document, 1), has(&document, 1));
        assert_eq!(together, (Ok(true), Ok(true)));
        assert_eq!(has(&document, 2).await, Ok(true));
        for wanted in 100..150 {
            assert_eq!(has(&document, wanted).await, Ok(false));
        }
        assert_eq!(document.renew().await, Ok(()));
        assert_eq!(counter.fetches.load(Ordering::Relaxed), 3);
    }

    #[tokio::test]
    async fn old_content_is_replaced_and_survives_a_failed_fetch() {
        let (counter, document) = document(3, Duration::ZERO);
        for expected in [Ok(()), Ok(()), Err("down"), Err("down")] {
            assert_eq!(document.renew().await, expected.map_err(str::to_owned));
        }
        assert_eq!(counter.fetches.load(Ordering::Relaxed), 3);
        assert_eq!(has(&document, 2).await, Ok(true));
        assert_eq!(has(&document, 1).await, Err("down".to_owned()));
    }
}
