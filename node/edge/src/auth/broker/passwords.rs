//! Checks passwords without stalling the node, and slows down guessing (S-15).
//!
//! A generated password costs one SHA-256, and cannot be guessed. A chosen one costs tens of milliseconds, so it is checked on a
//! small pool and then cached. A wrong password always costs such a check, so that timing does not reveal which names exist (S-16).
//!
//! Delaying a refusal does not stop a guesser: a quick answer would mean success. So a client that has failed too often waits
//! before its check, in one queue for the node. Addresses from which the password has worked before skip both queues.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use drover_base::credentials::secret::{self, NO_PASSWORD};
use drover_cluster::admission::{Holder, Pool, PoolPermit, Subnet};
use drover_core::secret::{SecretHash, Secrets};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Checks at the same time. More would take the cores of a small node from its devices.
const THREADS: usize = 2;
/// The time between two checks for clients that have failed too often.
const SUSPECT_PAUSE: Duration = Duration::from_millis(500);
/// The longest wait for a check. The waiting sockets are limited by the slots of half-open connections.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Entries in each of the cache's two generations: about 2 MB.
const CACHED_MAX: usize = 50_000;

type Digest = [u8; 32];

#[derive(Debug)]
pub(crate) struct Passwords {
    pool: Pool,
    suspects: Pool,
    /// Digests of passwords that were right, the newer generation first.
    cache: Mutex<[HashSet<Digest>; 2]>,
}

impl Default for Passwords {
    fn default() -> Self {
        // All clients may be behind one address, so it may use all threads while no other waits.
        let pool = Pool::new("password checks", THREADS).in_turns();
        let suspects = Pool::new("delayed password checks", 1);
        Self { pool, suspects, cache: Mutex::default() }
    }
}

impl Passwords {
    /// Whether the password is one of `known`. `None`: the node is too busy to check it.
    pub(super) async fn check(
        &self,
        known: Option<&Secrets>,
        password: &[u8],
        address: IpAddr,
        is_suspect: impl Fn() -> bool,
    ) -> Option<bool> {
        let hashes = known.into_iter().flat_map(Secrets::all).cloned();
        let (mut slow, quick): (Vec<_>, Vec<_>) = hashes.partition(SecretHash::is_chosen);
        if quick.iter().any(|hash| secret::is_hash_of(hash, password)) {
            return Some(true);
        }
        // An imported hash may be quick. A right password then ends the check early, and a wrong one does not.
        if slow.iter().all(|hash| hash.stretching.is_none()) {
            slow.push(NO_PASSWORD);
        }
        let anywhere = digest(&slow, password);
        let subnet = format!("{:?}", Subnet::of(address));
        let here: Digest = Sha256::new_with_prefix(anywhere).chain_update(subnet).finalize().into();
        if self.is_cached(&here) {
            return Some(true);
        }
        let permit =
            timeout(WAIT_MAX, self.turn(Holder::address(address), is_suspect)).await.ok()?;
        let password = password.to_vec();
        // The permit ends with the work, even if the client has gone.
        let stretch = move || {
            let _permit = permit;
            slow.iter().any(|hash| secret::is_hash_of(hash, &password))
        };
        let is_right = self.is_cached(&anywhere) || spawn_blocking(stretch).await.ok()?;
        if is_right {
            self.remember([anywhere, here]);
        }
        Some(is_right)
    }

    /// A client may become a suspect while it waits, so a burst of guesses leaves the pool after its first failures.
    pub(crate) async fn turn(&self, holder: Holder, is_suspect: impl Fn() -> bool) -> PoolPermit {
        let permit = self.pool.take(&holder, 1).await;
        if !is_suspect() {
            return permit;
        }
        drop(permit);
        let _first_in_line = self.suspects.take(&holder, 1).await;
        sleep(SUSPECT_PAUSE).await;
        self.pool.take(&holder, 1).await
    }

    fn is_cached(&self, digest: &Digest) -> bool {
        self.cache.lock().iter().any(|generation| generation.contains(digest))
    }

    fn remember(&self, digests: [Digest; 2]) {
        let mut cache = self.cache.lock();
        if cache[0].len() >= CACHED_MAX {
            cache[1] = std::mem::take(&mut cache[0]);
        }
        cache[0].extend(digests);
    }
}

/// It includes the stored hashes, so an entry is worthless once they change.
fn digest(hashes: &[SecretHash], password: &[u8]) -> Digest {
    let mut hasher = Sha256::new_with_prefix([hashes.len() as u8]);
    for hash in hashes {
        hasher.update(Sha256::digest(hash.to_text()));
    }
    hasher.chain_update(password).finalize().into()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures::FutureExt as _;
    use tokio::time::Instant;

    use super::*;

    const HOME: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    #[tokio::test(start_paused = true)]
    async fn a_guesser_waits_for_each_check_and_does_not_delay_the_owner() {
        let passwords = Passwords::default();
        let known = Secrets { current: secret::hash("winter"), former: None };
        let check = |password, address, is_suspect: bool| {
            passwords.check(Some(&known), password, address, move || is_suspect)
        };
        let began = Instant::now();
        assert_eq!(check(&b"winter"[..], HOME, false).await, Some(true));
        assert_eq!(began.elapsed(), Duration::ZERO);
        let guesses =
            tokio::join!(check(b"summer", ELSEWHERE, true), check(b"winter", ELSEWHERE, true));
        assert_eq!(guesses, (Some(false), Some(true)));
        assert!(began.elapsed() >= 2 * SUSPECT_PAUSE, "the cache does not answer a guesser");

        let _busy = passwords.pool.take(&Holder::Hub, THREADS).await;
        assert_eq!(check(b"winter", HOME, true).now_or_never(), Some(Some(true)));
        assert_eq!(check(b"spring", HOME, false).await, None);
        let changed = Secrets { current: secret::hash("autumn"), former: None };
        assert_eq!(passwords.check(Some(&changed), b"winter", HOME, || false).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_imported_hash_is_checked_like_a_chosen_password_and_has_its_own_cache_entries() {
        let text = "$6$xOpBWW8x0vdzmsuM$OHQLYwFRhUj4fSYMIiLHrkJ5I1/4o5m2p2gowXHxUmXI54mpLywJhDtwc74lGrnVwBInHCiwX7V4h9uD8EB3tw==";
        let [known, other] = [text.to_owned(), text.replace("xOpB", "AAAA")]
            .map(|text| Secrets { current: SecretHash::imported(&text), former: None });
        let (passwords, began) = (Passwords::default(), Instant::now());
        assert_eq!(passwords.check(Some(&known), b"winter", HOME, || true).await, Some(true));
        assert!(began.elapsed() >= SUSPECT_PAUSE, "a guesser waits");
        assert_eq!(passwords.check(Some(&other), b"winter", HOME, || false).await, Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_guess_of_a_burst_leaves_the_pool_if_earlier_ones_have_failed_meanwhile() {
        let (passwords, has_failed) = (Passwords::default(), std::cell::Cell::new(false));
        let busy = passwords.pool.take(&Holder::Hub, THREADS).await;
        let mut turn = std::pin::pin!(passwords.turn(Holder::address(HOME), || has_failed.get()));
        assert!(turn.as_mut().now_or_never().is_none());
        has_failed.set(true);
        drop(busy);
        assert!(turn.as_mut().now_or_never().is_none());
        assert_eq!(passwords.pool.used(), 0);
        assert_eq!(turn.await.holder(), &Holder::address(HOME));
    }
}
