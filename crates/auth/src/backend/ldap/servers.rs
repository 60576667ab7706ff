//! Chooses among the configured servers. They are replicas, so any of them can answer.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use settings::AuthLdap;
use tls::TlsError;
use tokio::time::Instant;

use super::connection::{Connection, Server};
use crate::backend::BackendError;

pub(super) struct Servers {
    all: Vec<Server>,
    timeout: Duration,
    /// The index of the server that is asked first: the last one that answered in another's place.
    preferred: AtomicUsize,
}

impl Servers {
    pub(super) fn new(section: &AuthLdap) -> Result<Self, TlsError> {
        let all = section.servers.iter().map(|url| Server::new(url, section));
        Ok(Self {
            all: all.collect::<Result<_, _>>()?,
            timeout: section.timeout.as_duration(),
            preferred: AtomicUsize::new(0),
        })
    }

    /// Runs `work` on a new connection, and returns the first acceptance or refusal.
    ///
    /// The next server is asked when one fails or has used its share of the timeout. The earlier
    /// ones may still answer, so a further server never shortens the time of a slow one.
    pub(super) async fn ask<T, F>(&self, work: impl Fn(Connection) -> F) -> Result<T, BackendError>
    where
        F: Future<Output = Result<T, BackendError>>,
    {
        let started = Instant::now();
        let count = self.all.len();
        let share = self.timeout / u32::try_from(count.max(1)).unwrap_or(u32::MAX);
        let first = self.preferred.load(Ordering::Relaxed);
        let (mut running, mut errors) = (Vec::new(), Vec::new());
        let mut asked = 0;
        while asked < count || !running.is_empty() {
            if asked < count {
                let index = (first + asked) % count;
                running.push((index, Box::pin(connect_and(&self.all[index], &work))));
                asked += 1;
            }
            let wait = if asked < count {
                share
            } else {
                self.timeout.saturating_sub(started.elapsed())
            };
            let finished = tokio::time::timeout(wait, next_finished(&mut running)).await;
            match finished {
                Ok((_, Err(BackendError::Unavailable(why)))) => errors.push(why),
                Ok((index, answer)) => {
                    // A late answer of the first server must not undo another call's choice.
                    if index != first {
                        self.preferred.store(index, Ordering::Relaxed);
                    }
                    return answer;
                }
                Err(_) if asked == count => break,
                Err(_) => {}
            }
        }
        for (index, _) in &running {
            let url = self.all[*index].url();
            errors.push(format!("{url}: no answer within {:?}", self.timeout));
        }
        Err(BackendError::Unavailable(errors.join("; ")))
    }
}

async fn connect_and<T, F>(
    server: &Server,
    work: &impl Fn(Connection) -> F,
) -> Result<T, BackendError>
where
    F: Future<Output = Result<T, BackendError>>,
{
    let connection = server.connect().await?;
    work(connection).await
}

/// Waits until one of the calls has finished, and removes it. Each has the index of its server.
async fn next_finished<F: Future>(running: &mut Vec<(usize, Pin<Box<F>>)>) -> (usize, F::Output) {
    let (position, output) = poll_fn(|context| {
        for (position, (_, call)) in running.iter_mut().enumerate() {
            if let Poll::Ready(output) = call.as_mut().poll(context) {
                return Poll::Ready((position, output));
            }
        }
        Poll::Pending
    })
    .await;
    (running.remove(position).0, output)
}
