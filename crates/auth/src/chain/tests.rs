use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use broker_core::grants::AccessRequest;
use parking_lot::Mutex;
use settings::{TimeSpan, Timeout};
use tokio::time::Instant;

use super::*;
use crate::backend::{Authorizer, RemoteUser};

const TIMEOUT: Duration = Duration::from_secs(5);
const TTL: TimeSpan = TimeSpan::seconds(15);

#[derive(Clone, Copy)]
enum Mode {
    Works,
    Fails,
    Hangs,
    /// It works, but takes longer than `UNRESPONSIVE_WAIT`.
    Slow,
}

/// Accepts any user with the password that equals its name, and gives its name as a tag.
struct Fake {
    name: &'static str,
    mode: Mutex<Mode>,
    calls: AtomicUsize,
}

impl Fake {
    fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            mode: Mutex::new(Mode::Works),
            calls: AtomicUsize::new(0),
        })
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    fn identity(&self, user: &str) -> Identity {
        Identity {
            user: user.to_owned(),
            tags: vec![self.name.into()],
            expires_at_ms: None,
            authorizer: Authorizer::Internal,
            explanation: Vec::new(),
        }
    }
}

#[async_trait]
impl Backend for Fake {
    fn name(&self) -> &'static str {
        self.name
    }

    fn timeout(&self) -> Option<Duration> {
        Some(TIMEOUT)
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    async fn login(&self, login: &Login) -> Result<Identity, BackendError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let mode = *self.mode.lock();
        if matches!(mode, Mode::Slow) {
            tokio::time::sleep(UNRESPONSIVE_WAIT * 2).await;
        }
        match mode {
            Mode::Hangs => std::future::pending().await,
            Mode::Fails => Err(BackendError::Unavailable("down".to_owned())),
            Mode::Works | Mode::Slow if login.secret.as_deref() == Some(self.name.as_bytes()) => {
                Ok(self.identity(&login.user))
            }
            Mode::Works | Mode::Slow => Err(BackendError::Refused("wrong password".to_owned())),
        }
    }

    async fn authorize(&self, login: &Login) -> Result<Identity, BackendError> {
        match login.user.as_str() {
            "stranger" => Err(BackendError::Refused("unknown".to_owned())),
            "impostor" => Ok(self.identity("ann")),
            user => Ok(self.identity(user)),
        }
    }

    /// Is always slow.
    async fn allows(
        &self,
        _user: &RemoteUser,
        _request: &AccessRequest<'_>,
    ) -> Result<bool, BackendError> {
        tokio::time::sleep(UNRESPONSIVE_WAIT * 2).await;
        Ok(true)
    }

    /// Takes the secret for a user name.
    async fn update_secret(&self, login: &Login) -> Result<Option<Identity>, BackendError> {
        let user = String::from_utf8_lossy(login.secret.as_deref().unwrap_or_default());
        Ok(Some(Identity {
            expires_at_ms: Some(7),
            ..self.identity(&user)
        }))
    }
}

fn link(backend: &Arc<Fake>) -> ChainLink {
    ChainLink {
        authentication: backend.clone(),
        authorization: None,
    }
}

async fn log_in(chain: &Chain, user: &str, password: &str) -> Option<AuthenticatedUser> {
    let login = Login {
        user: user.to_owned(),
        secret: Some(password.into()),
        address: Ipv4Addr::LOCALHOST.into(),
    };
    chain.log_in(&login, CacheUse::Allowed).await.0
}

async fn tags(chain: &Chain, user: &str, password: &str) -> Option<String> {
    let user = log_in(chain, user, password).await?;
    Some(user.tags.join(" "))
}

#[tokio::test]
async fn a_refusal_or_a_failure_moves_on_and_only_a_failure_is_reported() {
    let (first, second) = (Fake::new("a"), Fake::new("b"));
    let chain = Chain::new(vec![link(&first), link(&second)], None);
    assert_eq!(tags(&chain, "ann", "a").await.as_deref(), Some("a"));
    assert_eq!(second.calls(), 0);
    assert_eq!(tags(&chain, "ann", "b").await.as_deref(), Some("b"));
    assert_eq!(tags(&chain, "ann", "c").await, None);
    assert_eq!(tags(&chain, "ann\nforged line", "a").await, None);
    assert!(chain.failures().is_empty());

    *first.mode.lock() = Mode::Fails;
    assert_eq!(tags(&chain, "ann", "b").await.as_deref(), Some("b"));
    let failure = BackendFailure {
        backend: "a",
        error: "down".to_owned(),
    };
    assert_eq!(chain.failures(), [failure]);
}

#[tokio::test]
async fn both_back_ends_of_a_link_must_accept_the_same_user() {
    let link = ChainLink {
        authentication: Fake::new("a"),
        authorization: Some(Fake::new("b") as Arc<dyn Backend>),
    };
    let chain = Chain::new(vec![link], None);
    assert_eq!(tags(&chain, "ann", "a").await.as_deref(), Some("a b"));
    assert_eq!(tags(&chain, "ann", "b").await, None);
    assert_eq!(tags(&chain, "stranger", "a").await, None);
    assert_eq!(tags(&chain, "impostor", "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_back_end_that_hangs_delays_only_the_first_user_of_the_next_one() {
    let (first, second) = (Fake::new("a"), Fake::new("b"));
    let chain = Chain::new(vec![link(&first), link(&second)], None);
    *first.mode.lock() = Mode::Hangs;
    let started = Instant::now();
    for _ in 0..3 {
        assert_eq!(tags(&chain, "ann", "b").await.as_deref(), Some("b"));
    }
    assert_eq!(started.elapsed().as_secs(), TIMEOUT.as_secs());
    assert_eq!(chain.failures().len(), 1);

    *first.mode.lock() = Mode::Works;
    assert_eq!(tags(&chain, "ann", "a").await.as_deref(), Some("a"));
    assert!(chain.failures().is_empty());
}

#[tokio::test(start_paused = true)]
async fn one_timeout_refuses_no_other_login() {
    let (slow, other) = (Fake::new("a"), Fake::new("b"));
    for links in [vec![link(&slow)], vec![link(&slow), link(&other)]] {
        let chain = Chain::new(links, None);
        *slow.mode.lock() = Mode::Hangs;
        assert_eq!(tags(&chain, "ann", "a").await, None);
        *slow.mode.lock() = Mode::Slow;
        let calls = slow.calls();
        assert_eq!(tags(&chain, "bob", "a").await.as_deref(), Some("a"));
        assert_eq!(slow.calls(), calls + 1);
        assert!(chain.failures().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn one_timeout_refuses_no_permission() {
    let backend = Fake::new("a");
    let chain = Chain::new(vec![link(&backend)], None);
    *backend.mode.lock() = Mode::Hangs;
    assert_eq!(tags(&chain, "ann", "a").await, None);
    let user = Arc::new(RemoteUser {
        name: "bob".to_owned(),
        tags: Vec::new(),
        address: Ipv4Addr::LOCALHOST.into(),
    });
    let request = AccessRequest::Vhost { vhost: "/".into() };
    assert!(chain.backends[0].clone().allows(user, request).await);
}

#[tokio::test(start_paused = true)]
async fn few_calls_outlive_the_clients_that_gave_up() {
    let backend = Fake::new("a");
    let chain = Chain::new(vec![link(&backend)], None);
    *backend.mode.lock() = Mode::Hangs;
    let idle = Arc::strong_count(&backend);
    for _ in 0..200 {
        let login = tokio::time::timeout(Duration::from_millis(1), log_in(&chain, "ann", "a"));
        assert!(login.await.is_err());
    }
    // Each running call holds the back end.
    let running = Arc::strong_count(&backend) - idle;
    assert_eq!(running, supervisor::DETACHED_CALLS_MAX);
}

#[tokio::test(start_paused = true)]
async fn the_cache_keeps_a_bounded_number_of_acceptances_for_a_time() {
    let backend = Fake::new("a");
    let cache = AuthCache {
        ttl: Timeout::After(TTL),
        max_entries: 2,
        refusals: false,
    };
    let chain = Chain::new(vec![link(&backend)], Some(&cache));
    for (user, password, is_accepted, calls) in [
        ("ann", "a", true, 1),
        ("ann", "a", true, 1),
        ("ann", "wrong", false, 2),
        ("ann", "wrong", false, 3),
        ("bob", "a", true, 4),
        ("eve", "a", true, 5),
        ("bob", "a", true, 5),
        ("ann", "a", true, 6),
    ] {
        assert_eq!(log_in(&chain, user, password).await.is_some(), is_accepted);
        assert_eq!(backend.calls(), calls, "{user} {password}");
    }
    *backend.mode.lock() = Mode::Fails;
    assert!(log_in(&chain, "ann", "a").await.is_some());
    tokio::time::advance(TTL.as_duration()).await;
    assert!(log_in(&chain, "ann", "a").await.is_none());
    *backend.mode.lock() = Mode::Works;
    assert!(log_in(&chain, "ann", "a").await.is_some());
}

#[tokio::test]
async fn a_new_secret_must_belong_to_the_same_user() {
    let chain = Chain::new(vec![link(&Fake::new("a"))], None);
    let user = log_in(&chain, "ann", "a").await.expect("accepted");
    let renewed = chain.update_secret(&user, b"ann").await.ok().flatten();
    assert_eq!(renewed.and_then(|user| user.expires_at_ms), Some(7));
    let refusal = chain.update_secret(&user, b"bob").await.err();
    assert_eq!(refusal, Some(SecretRefusal::OtherUser("bob".to_owned())));
}
