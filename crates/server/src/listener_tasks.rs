//! Runs one task for each open listener, and stops them together.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

/// The bound address of each listener; `None` if it is off. `Display` prints the `ready` line that
/// scripts wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) amqp: Option<SocketAddr>,
    pub(crate) amqps: Option<SocketAddr>,
    pub(crate) management: Option<SocketAddr>,
    pub(crate) management_tls: Option<SocketAddr>,
    pub(crate) metrics: Option<SocketAddr>,
    /// The listener for other nodes, which is not part of the `ready` line.
    pub(crate) cluster: Option<SocketAddr>,
    pub(crate) additional_amqp: Vec<SocketAddr>,
    pub(crate) additional_amqps: Vec<SocketAddr>,
}

impl Addresses {
    /// Logs one line for each AMQP listener.
    // rabbitmq: Testcontainers for Go waits for "started TLS (SSL) listener on [::]:5671"
    pub(crate) fn log_amqp_listeners(&self) {
        for address in self.amqp.iter().chain(&self.additional_amqp) {
            tracing::info!("started TCP listener on {address}");
        }
        for address in self.amqps.iter().chain(&self.additional_amqps) {
            tracing::info!("started TLS (SSL) listener on {address}");
        }
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let address_or_off = |address: Option<SocketAddr>| {
            address.map_or_else(|| "off".to_owned(), |address| address.to_string())
        };
        let [amqp, management, metrics] =
            [self.amqp, self.management, self.metrics].map(address_or_off);
        write!(
            f,
            "ready amqp={amqp} management={management} metrics={metrics}"
        )?;
        // These are appended, and only if present, because scripts read the first fields by
        // position.
        let encrypted = [
            ("amqps", self.amqps),
            ("management_tls", self.management_tls),
        ];
        for (name, address) in encrypted {
            if let Some(address) = address {
                write!(f, " {name}={address}")?;
            }
        }
        for address in &self.additional_amqp {
            write!(f, " additional_amqp={address}")?;
        }
        for address in &self.additional_amqps {
            write!(f, " additional_amqps={address}")?;
        }
        Ok(())
    }
}

/// The tasks of the open listeners.
#[derive(Default)]
pub(crate) struct ListenerTasks {
    tasks: JoinSet<(&'static str, io::Result<()>)>,
    shutdown: CancellationToken,
}

impl ListenerTasks {
    /// Spawns the task of the listener with this key. The future must end when its token is
    /// cancelled.
    pub(crate) fn add<F>(&mut self, key: &'static str, serve: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let serving = serve(self.shutdown.clone());
        self.tasks.spawn(async move { (key, serving.await) });
    }

    /// Waits until a listener ends without being stopped, which should never happen.
    pub(crate) async fn wait_for_failure(&mut self) -> Failure {
        let Some(ended) = self.tasks.join_next().await else {
            return std::future::pending().await;
        };
        match ended {
            Ok((key, Ok(()))) => Failure::ListenerStopped {
                key,
                why: "no error was reported".to_owned(),
            },
            Ok((key, Err(error))) => Failure::ListenerStopped {
                key,
                why: error.to_string(),
            },
            Err(error) => Failure::ListenerStopped {
                key: "listeners",
                why: error.to_string(),
            },
        }
    }

    /// Stops all listeners and waits until their connections have ended.
    pub(crate) async fn stop(mut self) {
        self.shutdown.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            match ended {
                Ok((_, Ok(()))) => {}
                Ok((key, Err(error))) => {
                    tracing::warn!(key, %error, "listener failed during shutdown");
                }
                Err(error) => tracing::warn!(%error, "listener failed during shutdown"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ready_line_names_every_listener() {
        let none = Addresses::default();
        assert_eq!(
            none.to_string(),
            "ready amqp=off management=off metrics=off"
        );
        let some = Addresses {
            amqp: "[::]:5672".parse().ok(),
            management: "127.0.0.1:15672".parse().ok(),
            ..none
        };
        assert_eq!(
            some.to_string(),
            "ready amqp=[::]:5672 management=127.0.0.1:15672 metrics=off"
        );
        let encrypted = Addresses {
            amqps: "[::]:5671".parse().ok(),
            ..some
        };
        assert_eq!(
            encrypted.to_string(),
            "ready amqp=[::]:5672 management=127.0.0.1:15672 metrics=off amqps=[::]:5671"
        );
    }

    #[tokio::test]
    async fn stop_cancels_and_awaits_all_listeners() {
        let ended = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let mut serving = ListenerTasks::default();
        for key in ["listeners.amqp", "listeners.management"] {
            let ended = ended.clone();
            serving.add(key, |shutdown| async move {
                shutdown.cancelled().await;
                tokio::task::yield_now().await;
                ended.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                Ok(())
            });
        }
        serving.stop().await;
        assert_eq!(ended.load(std::sync::atomic::Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_listener_that_ends_by_itself_is_named() {
        let mut serving = ListenerTasks::default();
        serving.add("listeners.amqp", |shutdown| async move {
            shutdown.cancelled().await;
            Ok(())
        });
        serving.add("listeners.management", |_| async {
            Err(io::Error::other("torn"))
        });
        let failure = serving.wait_for_failure().await;
        assert_eq!(
            failure.to_string(),
            "listener `listeners.management` stopped unexpectedly: torn"
        );
        assert_eq!(failure.exit_code(), 70);
    }
}
