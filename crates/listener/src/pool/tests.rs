//! The pool under paused time, so that the times are exact.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::FutureExt;
use tokio::time::sleep;

use super::*;
use crate::error::PoolExhausted;
use crate::snapshot::Acquires;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct World {
    closes: Mutex<Vec<Instant>>,
    factory_fails: AtomicBool,
}

struct Thing {
    world: Arc<World>,
    is_broken: bool,
}

impl Member for Thing {
    fn defect(&self) -> Option<CloseReason> {
        self.is_broken.then_some(CloseReason::Error)
    }

    fn close(self) -> BoxFuture<'static, ()> {
        self.world.closes.lock().push(Instant::now());
        async {}.boxed()
    }
}

fn limits(min: usize, max: usize) -> Limits {
    Limits {
        min,
        max,
        reserved: 0,
        max_waiters: 1000,
    }
}

/// Starts a pool whose members take a second to create.
async fn start(limits: Limits, change: impl FnOnce(&mut Settings)) -> (Pool<Thing>, Arc<World>) {
    let mut settings = Settings {
        name: "test".into(),
        acquire_timeout: Some(5 * SECOND),
        grow_after: Duration::ZERO,
        grow_percent: 50,
        shrink: ShrinkOptions::default(),
        max_lifetime: None,
        backoff: Backoff::new(SECOND / 5, 30 * SECOND),
    };
    change(&mut settings);
    let world = Arc::new(World::default());
    let shared = world.clone();
    let factory = Box::new(move || {
        let world = shared.clone();
        let create = async move {
            sleep(SECOND).await;
            if world.factory_fails.load(Ordering::Relaxed) {
                Err("connection refused".into())
            } else {
                Ok(Thing {
                    world,
                    is_broken: false,
                })
            }
        };
        create.boxed()
    });
    let pool = Pool::start(settings, limits, &Exporter::for_listener("test"), factory);
    pool.warmed().await.unwrap();
    (pool, world)
}

fn ask_as(pool: &Pool<Thing>, name: &str, priority: Priority) -> Acquire<Thing> {
    let name = name.into();
    pool.acquire(&Caller { name, priority }, None)
}

fn ask(pool: &Pool<Thing>) -> Acquire<Thing> {
    ask_as(pool, "caller", Priority::Normal)
}

async fn hold(pool: &Pool<Thing>, count: usize) -> Vec<Lease<Thing>> {
    let requests = (0..count).map(|_| ask(pool).lease());
    futures::future::try_join_all(requests).await.unwrap()
}

async fn exhausted(request: Acquire<Thing>) -> PoolExhausted {
    match request.lease().await {
        Err(Error::PoolExhausted(details)) => *details,
        _ => panic!("the pool must be exhausted"),
    }
}

#[tokio::test(start_paused = true)]
async fn callers_wait_in_order_and_fail_only_after_the_timeout() {
    let limits = Limits {
        max_waiters: 3,
        ..limits(1, 1)
    };
    let (pool, _) = start(limits, |_| {}).await;
    let held = ask(&pool).lease().await.unwrap();
    let [first, second, third] =
        ["first", "second", "third"].map(|name| ask_as(&pool, name, Priority::Normal));
    let refused = exhausted(ask(&pool)).await;
    assert_eq!((refused.waited, refused.waiters), (Duration::ZERO, 3));

    sleep(SECOND).await;
    drop(held);
    drop(first.lease().await.unwrap());
    let _second = second.lease().await.unwrap();
    assert_eq!(
        exhausted(third).await.to_string(),
        "publisher pool 'test' had no free channel after 5.0s: 1 of 1 in use, 0 waiting, held \
         longest by 'second' for 4.0s; raise channels.max or acquire_timeout"
    );

    let snapshot = pool.snapshot();
    let expected = Acquires {
        direct: 1,
        waited: 2,
        timed_out: 1,
        rejected: 1,
        cancelled: 0,
    };
    assert_eq!(snapshot.acquires, expected);
    assert_eq!((snapshot.wait.count, snapshot.wait.total_seconds), (3, 7.0));
    assert_eq!((snapshot.waiters_peak, snapshot.at_max_seconds), (3, 5.0));
}

#[tokio::test(start_paused = true)]
async fn dropped_futures_lose_no_member_and_are_counted() {
    let (pool, _) = start(limits(1, 1), |_| {}).await;
    let held = ask(&pool);
    let (never_polled, mut polled) = (ask(&pool), ask(&pool).lease().boxed());
    let (served_too_late, last) = (ask(&pool), ask(&pool));
    assert!((&mut polled).now_or_never().is_none());
    drop((never_polled, polled));
    drop(held);
    drop(served_too_late);
    drop(last.lease().await.unwrap());

    let snapshot = pool.snapshot();
    let expected = Acquires {
        direct: 1,
        waited: 1,
        cancelled: 3,
        ..Acquires::default()
    };
    assert_eq!(snapshot.acquires, expected);
    assert_eq!(
        (snapshot.idle, snapshot.in_use, snapshot.waiters),
        (1, 0, 0)
    );
    assert_eq!((snapshot.wait.count, snapshot.hold.count), (4, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_counters_add_up_when_threads_race() {
    let settings = Settings {
        name: "test".into(),
        acquire_timeout: Some(Duration::from_millis(1)),
        grow_after: Duration::ZERO,
        grow_percent: 50,
        shrink: ShrinkOptions::default(),
        max_lifetime: None,
        backoff: Backoff::new(SECOND, SECOND),
    };
    let create = || {
        async {
            Ok(Thing {
                world: Arc::default(),
                is_broken: false,
            })
        }
        .boxed()
    };
    let exporter = Exporter::for_listener("test");
    let pool = Arc::new(Pool::start(
        settings,
        limits(0, 3),
        &exporter,
        Box::new(create),
    ));
    let mut tasks = JoinSet::new();
    for _ in 0..8 {
        let pool = pool.clone();
        tasks.spawn(async move {
            for round in 0..300 {
                let request = ask(&pool);
                tokio::task::yield_now().await;
                if round % 3 > 0
                    && let Ok(mut lease) = request.lease().await
                {
                    lease.is_broken = round % 7 == 0;
                    tokio::task::yield_now().await;
                }
            }
        });
    }
    tasks.join_all().await;
    pool.close().await;
    let snapshot = pool.snapshot();
    assert_eq!(snapshot.acquires.total(), 8 * 300);
    assert_eq!(snapshot.created.total(), snapshot.closed.total());
    assert_eq!((snapshot.size, snapshot.waiters), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn high_priority_takes_the_reserve_and_is_served_first() {
    let (pool, _) = start(
        Limits {
            reserved: 1,
            ..limits(5, 5)
        },
        |_| {},
    )
    .await;
    let mut bulk = hold(&pool, 4).await;
    let more_bulk = ask(&pool);
    let important = ask_as(&pool, "important", Priority::High);
    assert!(more_bulk.is_waiting() && !important.is_waiting());
    let more_important = ask_as(&pool, "important", Priority::High);
    bulk.pop();
    let _served = more_important.lease().await.unwrap();
    assert_eq!(exhausted(more_bulk).await.reserved, 1);
}

#[tokio::test(start_paused = true)]
async fn the_pool_grows_by_half_for_each_period_of_waiting() {
    let (pool, _) = start(limits(2, 10), |settings| settings.grow_after = SECOND / 10).await;
    let _requests: Vec<_> = (0..12).map(|_| ask(&pool)).collect();
    sleep(SECOND + SECOND / 20).await;
    for size in [2, 3, 5, 8, 10, 10] {
        assert_eq!(pool.snapshot().size, size);
        sleep(SECOND / 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lower_maximum_applies_as_members_return_and_a_higher_one_at_once() {
    let (pool, _) = start(limits(4, 4), |_| {}).await;
    let mut held = hold(&pool, 3).await;
    pool.set_limits(limits(1, 1));
    let waiting = ask(&pool);
    held.truncate(1);
    assert_eq!((pool.snapshot().size, pool.snapshot().waiters), (1, 1));
    pool.set_limits(limits(1, 2));
    assert!(waiting.lease().await.is_ok());
    assert_eq!(pool.snapshot().closed.user, 3);
}

#[tokio::test(start_paused = true)]
async fn a_failing_factory_is_named_in_the_error_and_retried_with_backoff() {
    let (pool, world) = start(limits(1, 5), |_| {}).await;
    world.factory_fails.store(true, Ordering::Relaxed);
    ask(&pool).lease().await.unwrap().is_broken = true;
    let error = exhausted(ask(&pool)).await.to_string();
    assert!(
        error.ends_with("failed to open a channel: connection refused"),
        "{error}"
    );
    sleep(10 * MINUTE).await;
    assert!((20..100).contains(&pool.snapshot().create_errors));
    world.factory_fails.store(false, Ordering::Relaxed);
    assert!(
        ask(&pool).lease().await.is_ok(),
        "a caller shortens the backoff"
    );
    let snapshot = pool.snapshot();
    assert_eq!(
        (
            snapshot.size,
            snapshot.created.replace,
            snapshot.closed.error
        ),
        (1, 1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn old_members_are_replaced_at_different_times() {
    let (pool, world) = start(limits(20, 20), |settings| {
        settings.max_lifetime = Some(60 * MINUTE)
    })
    .await;
    sleep(67 * MINUTE).await;
    let snapshot = pool.snapshot();
    assert_eq!((snapshot.size, snapshot.closed.lifetime), (20, 20));
    let closes = world.closes.lock();
    assert!(closes[19] - closes[0] > MINUTE);
}

#[tokio::test(start_paused = true)]
async fn closing_refuses_waiters_and_waits_for_holders() {
    let (pool, world) = start(limits(1, 1), |_| {}).await;
    let (held, waiting) = (ask(&pool), ask(&pool));
    assert!(tokio::time::timeout(SECOND, pool.close()).await.is_err());
    assert!(matches!(waiting.lease().await, Err(Error::Closed(_))));
    drop(held);
    pool.close().await;
    assert_eq!(
        (world.closes.lock().len(), pool.snapshot().acquires.rejected),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn an_idle_pool_keeps_most_of_its_peak_and_then_shrinks_gradually_to_its_minimum() {
    let (pool, world) = start(limits(2, 100), |_| {}).await;
    drop(hold(&pool, 100).await);
    sleep(MINUTE).await;
    assert_eq!(pool.snapshot().size, 100);
    sleep(8 * MINUTE).await;
    assert_eq!(pool.snapshot().size, 80);
    sleep(51 * MINUTE).await;
    let snapshot = pool.snapshot();
    assert_eq!(
        (snapshot.size, snapshot.closed.shrink, snapshot.regret),
        (2, 98, 0)
    );

    let closes = world.closes.lock();
    assert!(
        closes
            .windows(2)
            .all(|pair| pair[1] - pair[0] >= shrink::CLOSE_SPACING)
    );
    // A step is at most a tenth of the surplus, and steps are at least 4 s apart.
    assert!(
        closes
            .windows(9)
            .all(|nine| nine[8] - nine[0] >= 4 * SECOND)
    );
}

#[tokio::test(start_paused = true)]
async fn steady_use_keeps_a_quarter_in_reserve() {
    let (pool, _) = start(limits(0, 100), |_| {}).await;
    let mut held = hold(&pool, 100).await;
    held.truncate(30);
    sleep(60 * MINUTE).await;
    assert_eq!(pool.snapshot().size, 38);
    held.clear();
    sleep(60 * MINUTE).await;
    assert_eq!(pool.snapshot().size, 0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_stops_shrinking_and_repeated_regret_doubles_the_delay() {
    let (pool, _) = start(limits(1, 10), |settings| {
        settings.shrink.peak_window = Duration::ZERO
    })
    .await;
    let mut delays = Vec::new();
    for regrets in 0..5 {
        drop(hold(&pool, 10).await);
        let (since, before) = (Instant::now(), pool.snapshot());
        assert_eq!(before.regret, regrets);
        while pool.snapshot().closed.shrink == before.closed.shrink {
            sleep(SECOND).await;
        }
        delays.push(since.elapsed().as_secs() / 60);
    }
    assert_eq!(delays, [1, 1, 1, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_load_of_100_5_100_causes_no_dip_and_almost_no_churn() {
    const CYCLES: u64 = 5;
    let (pool, _) = start(limits(2, 100), |settings| settings.grow_after = SECOND / 10).await;
    let pool = Arc::new(pool);
    // Runs the callers for a minute. Returns how much they complete in the first second.
    let run = async |callers: usize| {
        let completed = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for _ in 0..callers {
            let (pool, completed) = (pool.clone(), completed.clone());
            tasks.spawn(async move {
                loop {
                    let _lease = ask(&pool).lease().await.unwrap();
                    sleep(SECOND * 9 / 10).await;
                    completed.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        sleep(SECOND).await;
        let at_the_edge = completed.load(Ordering::Relaxed);
        sleep(MINUTE - SECOND).await;
        tasks.shutdown().await;
        at_the_edge
    };
    drop(hold(&pool, 100).await);
    run(100).await;
    for _ in 0..CYCLES {
        assert_eq!(run(5).await, 5);
        assert_eq!(run(100).await, 100);
    }
    // Shrinking to the members in use once a minute would close 95 and create 95 in each cycle.
    let snapshot = pool.snapshot();
    let churn = snapshot.created.total() - 100 + snapshot.closed.total();
    assert!(churn < CYCLES * 190 / 10, "{churn}");
}
