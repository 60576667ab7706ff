//! Checks passwords against hashes that are slow on purpose, without letting clients exhaust the
//! processor or hold up the threads that serve connections.
//!
//! - The hash is computed on the blocking pool, on at most half of the cores.
//! - An address has one place in the queue for those cores, however many logins it sends.
//! - A wrong password keeps its core idle for as long again.
//! - Once the correct password of a hash has been seen, every password is judged by its fingerprint.
//!   Until then, so is a repeat of the latest wrong one.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::LazyLock;
use std::time::Instant;

use aws_lc_rs::hmac;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;

use crate::password::HashedPassword;

/// The most hashes whose verdicts are kept, in about 3 MiB.
const VERDICTS_MAX: usize = 10_000;

/// The number of places in the queue. Addresses share them at random.
const PLACES: usize = 64;

/// All back ends share it, as they share the processor.
pub(crate) static SLOW_HASHES: LazyLock<SlowHashes> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    SlowHashes::new((cores / 2).max(1))
});

pub(crate) struct SlowHashes {
    cores: Semaphore,
    places: [tokio::sync::Mutex<()>; PLACES],
    place_of: RandomState,
    salt: [u8; 32],
    /// By the stored form of the hash, so a new password starts without one.
    verdicts: Mutex<HashMap<String, Verdict>>,
}

#[derive(Clone, Copy)]
struct Verdict {
    fingerprint: hmac::Tag,
    is_correct: bool,
}

impl SlowHashes {
    fn new(cores: usize) -> Self {
        Self {
            cores: Semaphore::new(cores),
            places: std::array::from_fn(|_| tokio::sync::Mutex::new(())),
            place_of: RandomState::new(),
            salt: rand::random(),
            verdicts: Mutex::default(),
        }
    }

    /// Returns whether `password` is correct. `peer` is the address that has sent it.
    pub(crate) async fn matches(
        &'static self,
        stored: HashedPassword,
        password: &[u8],
        peer: IpAddr,
    ) -> bool {
        if !stored.can_match(password) {
            return false;
        }
        // PBKDF2 also uses the password as the key of an HMAC, so all passwords that it takes for
        // the same have one fingerprint.
        let fingerprint = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, password), &self.salt);
        let key = stored.to_string();
        if let Some(is_correct) = self.known(&key, &fingerprint) {
            return is_correct;
        }
        let place = self.place_of.hash_one(peer.to_canonical()) as usize % PLACES;
        let place = self.places[place].lock().await;
        // Many clients of one user often connect at once, and the first answers for the others.
        if let Some(is_correct) = self.known(&key, &fingerprint) {
            return is_correct;
        }
        let core = self.cores.acquire().await;
        if let Some(is_correct) = self.known(&key, &fingerprint) {
            return is_correct;
        }
        let password = password.to_vec();
        let check = tokio::task::spawn_blocking(move || {
            // The work goes on if the client disconnects, so it must not give these back earlier.
            let _held = (place, core);
            let started = Instant::now();
            let is_correct = stored.matches(&password);
            self.remember(
                key,
                Verdict {
                    fingerprint,
                    is_correct,
                },
            );
            if !is_correct {
                std::thread::sleep(started.elapsed());
            }
            is_correct
        });
        // The task fails only when the runtime shuts down.
        check.await.unwrap_or(false)
    }

    /// Returns whether the password with this fingerprint is correct, if an earlier verdict tells.
    fn known(&self, key: &str, fingerprint: &hmac::Tag) -> Option<bool> {
        let verdict = *self.verdicts.lock().get(key)?;
        let (seen, offered): (&[u8], &[u8]) = (verdict.fingerprint.as_ref(), fingerprint.as_ref());
        let is_same = bool::from(seen.ct_eq(offered));
        (verdict.is_correct || is_same).then_some(verdict.is_correct && is_same)
    }

    fn remember(&self, key: String, verdict: Verdict) {
        let mut verdicts = self.verdicts.lock();
        match verdicts.get(&key).map(|earlier| earlier.is_correct) {
            Some(true) => return,
            None if verdicts.len() >= VERDICTS_MAX => {
                let any = verdicts.keys().next().cloned().unwrap_or_default();
                verdicts.remove(&any);
            }
            Some(false) | None => {}
        }
        verdicts.insert(key, verdict);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::HashingAlgorithm;

    const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

    fn with_one_core() -> &'static SlowHashes {
        Box::leak(Box::new(SlowHashes::new(1)))
    }

    fn hash_of(password: &str) -> HashedPassword {
        HashedPassword::new(HashingAlgorithm::Pbkdf2Sha256, password.as_bytes())
    }

    fn poll_once(check: impl Future<Output = bool>) -> Poll<bool> {
        pin!(check).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn a_verdict_spares_later_checks_a_core() {
        let (hashes, stored) = (with_one_core(), hash_of("right"));
        let check =
            |password: &'static str| hashes.matches(stored.clone(), password.as_bytes(), PEER);

        assert!(!check("wrong").await);
        let busy = hashes.cores.acquire().await;
        assert_eq!(poll_once(check("wrong")), Poll::Ready(false));
        assert_eq!(poll_once(check("right")), Poll::Pending);
        drop(busy);

        assert!(check("right").await);
        let _busy = hashes.cores.acquire().await;
        assert_eq!(poll_once(check("right")), Poll::Ready(true));
        for wrong in ["wrong", "another", "right\0", ""] {
            assert_eq!(poll_once(check(wrong)), Poll::Ready(false), "{wrong:?}");
        }
        let changed = hashes.matches(hash_of("new"), b"right", PEER);
        assert_eq!(poll_once(changed), Poll::Pending);
    }

    #[tokio::test]
    async fn many_logins_of_one_address_take_one_place_in_the_queue() {
        let (hashes, stored) = (with_one_core(), hash_of("right"));
        let place = |peer: IpAddr| hashes.place_of.hash_one(peer) as usize % PLACES;
        let mut others = (0..=255_u8).map(|last| IpAddr::from([198_u8, 51, 100, last]));
        let other = others
            .find(|other| place(*other) != place(PEER))
            .expect("another place");

        let busy = hashes.cores.acquire().await;
        let mut tasks = Vec::new();
        for guess in 1..=20_u8 {
            let stored = stored.clone();
            tasks.push(tokio::spawn(async move {
                hashes.matches(stored, &[guess], PEER).await
            }));
        }
        while hashes.places[place(PEER)].try_lock().is_ok() {
            tokio::task::yield_now().await;
        }
        let of_other = hash_of("other");
        drop(busy);
        assert!(hashes.matches(of_other, b"other", other).await);
        let finished = tasks.iter().filter(|task| task.is_finished()).count();
        assert!(finished < 10, "it waited for {finished} guesses");
        for task in tasks {
            task.abort();
        }
    }

    #[test]
    fn the_verdicts_are_bounded_and_a_wrong_password_replaces_no_correct_one() {
        let hashes = SlowHashes::new(1);
        let fingerprint = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"x"), b"");
        let verdict = |is_correct| Verdict {
            fingerprint,
            is_correct,
        };
        for is_correct in [false, true, false] {
            hashes.remember("hash".to_owned(), verdict(is_correct));
        }
        assert_eq!(hashes.known("hash", &fingerprint), Some(true));
        for n in 0..VERDICTS_MAX + 5 {
            hashes.remember(n.to_string(), verdict(true));
        }
        assert_eq!(hashes.verdicts.lock().len(), VERDICTS_MAX);
    }
}
