//! Calls one back end with its timeout and its cache, and tracks its health.

use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_core::grants::AccessRequest;
use parking_lot::Mutex;
use settings::AuthCache;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::cache::Cache;
use super::health::{BackendFailure, Health};
use super::{CacheUse, Role};
use crate::backend::{Backend, BackendError, Identity, Login, RemoteUser};

/// The most calls that continue after their clients have stopped waiting. Further calls end with
/// their clients, so a server that hangs cannot make them accumulate.
pub(super) const DETACHED_CALLS_MAX: usize = 32;

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Supervisor {
    backend: Arc<dyn Backend>,
    health: Mutex<Health>,
    detached_calls: Arc<Semaphore>,
    logins: Option<Cache<Result<Identity, BackendError>>>,
    checks: Option<Cache<bool>>,
}

impl Supervisor {
    pub(super) fn new(backend: Arc<dyn Backend>, cache: Option<&AuthCache>) -> Self {
        let cache = cache.filter(|_| backend.is_cacheable());
        Self {
            backend,
            health: Mutex::default(),
            detached_calls: Arc::new(Semaphore::new(DETACHED_CALLS_MAX)),
            logins: cache.and_then(Cache::new),
            checks: cache.and_then(Cache::new),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        self.backend.name()
    }

    pub(super) async fn identify(
        self: &Arc<Self>,
        role: Role,
        login: &Login,
        cache: CacheUse,
    ) -> Result<Identity, BackendError> {
        let cache = self.logins.as_ref().filter(|_| cache == CacheUse::Allowed);
        let kind = [role as u8, u8::from(login.secret.is_some())];
        let secret = login.secret.as_deref().unwrap_or_default();
        let parts = [kind.as_slice(), login.user.as_bytes(), secret];
        let slot = cache.map(|cache| (cache, cache.key(&parts)));
        if let Some(answer) = slot.and_then(|(cache, key)| cache.get(&key)) {
            return answer;
        }
        let (backend, login) = (self.backend.clone(), login.clone());
        let call = async move {
            match role {
                Role::Authentication => backend.login(&login).await,
                Role::Authorization => backend.authorize(&login).await,
            }
        };
        let answer = self.run(call).await;
        if let Some((cache, key)) = slot
            && !matches!(answer, Err(BackendError::Unavailable(_)))
        {
            cache.insert(key, answer.clone(), answer.is_err());
        }
        answer
    }

    pub(super) async fn allows(
        self: Arc<Self>,
        user: Arc<RemoteUser>,
        request: AccessRequest<'static>,
    ) -> bool {
        // The debug form quotes every text, so different questions have different forms.
        let question = format!("{user:?} {request:?}");
        let cache = self.checks.as_ref();
        let slot = cache.map(|cache| (cache, cache.key(&[question.as_bytes()])));
        if let Some(answer) = slot.and_then(|(cache, key)| cache.get(&key)) {
            return answer;
        }
        let (backend, remote_user) = (self.backend.clone(), user.clone());
        let call = async move { backend.allows(&remote_user, &request).await };
        match self.run(call).await {
            Ok(answer) => {
                if let Some((cache, key)) = slot {
                    cache.insert(key, answer, !answer);
                }
                answer
            }
            Err(error) => {
                tracing::warn!(
                    backend = self.name(), user = user.name.as_str(), %error,
                    "failed to check a permission; refusing it",
                );
                false
            }
        }
    }

    pub(super) async fn update_secret(
        self: &Arc<Self>,
        login: &Login,
    ) -> Result<Option<Identity>, BackendError> {
        // A back end that ignores new secrets answers without its server, which must not count as
        // a sign of health. So this does not go through `run`.
        let call = self.backend.update_secret(login);
        match self.backend.timeout() {
            Some(timeout) => tokio::time::timeout(timeout, call)
                .await
                .unwrap_or_else(|_| Err(timed_out(timeout))),
            None => call.await,
        }
    }

    /// Runs a call. Up to [`DETACHED_CALLS_MAX`] have a task of their own, so that their results
    /// are recorded even if the client stops waiting.
    async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl Future<Output = Result<T, BackendError>> + Send + 'static,
    ) -> Result<T, BackendError> {
        let Some(timeout) = self.backend.timeout() else {
            return call.await;
        };
        let supervisor = self.clone();
        let recorded = Box::pin(async move {
            let started = Instant::now();
            let result = tokio::time::timeout(timeout, call).await;
            let result = result.unwrap_or_else(|_| Err(timed_out(timeout)));
            let error = match &result {
                Err(BackendError::Unavailable(error)) => Some(error.clone()),
                Err(BackendError::Inapplicable(_)) => return result,
                _ => None,
            };
            let is_late = started.elapsed() >= timeout;
            supervisor.update_health(|health| health.record_call(error, is_late));
            result
        });
        let Ok(permit) = self.detached_calls.clone().try_acquire_owned() else {
            return recorded.await;
        };
        let task = tokio::spawn(async move {
            let _permit = permit;
            recorded.await
        });
        task.await
            .unwrap_or_else(|error| Err(BackendError::Unavailable(error.to_string())))
    }

    /// Returns whether the latest call timed out.
    pub(super) fn is_unresponsive(&self) -> bool {
        self.health.lock().is_unresponsive()
    }

    pub(super) fn clear_cache(&self) {
        if let Some(logins) = &self.logins {
            logins.clear();
        }
        if let Some(checks) = &self.checks {
            checks.clear();
        }
    }

    pub(super) fn failure(&self) -> Option<BackendFailure> {
        let error = self.health.lock().error().cloned()?;
        Some(BackendFailure {
            backend: self.name(),
            error,
        })
    }

    pub(super) fn start_health_checks(self: &Arc<Self>) {
        if let Some(timeout) = self.backend.timeout() {
            tokio::spawn(check_periodically(Arc::downgrade(self), timeout));
        }
    }

    /// Changes the health, and logs when the back end begins or ceases to fail.
    fn update_health(&self, update: impl FnOnce(&mut Health)) {
        let mut health = self.health.lock();
        let was_failing = health.error().is_some();
        update(&mut health);
        let error = health.error().cloned();
        drop(health);
        let backend = self.name();
        match error {
            Some(error) if !was_failing => {
                tracing::warn!(backend, %error, "authentication back end is failing");
            }
            None if was_failing => tracing::info!(backend, "authentication back end recovered"),
            _ => {}
        }
    }
}

async fn check_periodically(supervisor: Weak<Supervisor>, timeout: Duration) {
    while let Some(supervisor) = supervisor.upgrade() {
        let checked = tokio::time::timeout(timeout, supervisor.backend.check_health()).await;
        let checked = checked.unwrap_or_else(|_| Err(timed_out(timeout).to_string()));
        supervisor.update_health(|health| health.record_check(checked.err()));
        drop(supervisor);
        tokio::time::sleep(HEALTH_CHECK_INTERVAL).await;
    }
}

fn timed_out(timeout: Duration) -> BackendError {
    BackendError::Unavailable(format!("no answer within {timeout:?}"))
}
