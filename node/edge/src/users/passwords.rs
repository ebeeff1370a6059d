//! Hashes the passwords of users with Argon2id on a bounded pool, and slows down guessing.
//!
//! An address gets a few attempts for each name, and is then refused without a check. A name or an address with many failures
//! is never locked, because that would let anyone lock out a control room. Its checks wait in one slow queue for the node, in which
//! such an address has one place. A name skips that queue at an address from which it has signed in before.
//! Names that do not exist cost the same work and count in the same way.

use std::collections::HashSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use argon2::password_hash::SaltString;
use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use drover_base::credentials::mosquitto::looks_like_hash;
use drover_cluster::admission::{Holder, Pool, Subnet};
use drover_cluster::hub::audit::current_holder;
use drover_cluster::wire::Invalid;
use drover_core::refusal::Class;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::tally::{Tally, too_many};
use crate::auth::broker::passwords::Passwords;
use crate::service::problem::Problem;

/// There are no rules about classes of characters (NIST SP 800-63B, 5.1.1.2).
const PASSWORD_CHARACTERS: RangeInclusive<usize> = 12..=256;
/// Attempts in a minute for one name from one address, and failures for one name from all addresses.
const ATTEMPTS_MAX: u32 = 10;
/// Failures in a minute from one address.
const ADDRESS_FAILURES_MAX: u32 = 30;
/// Names with their addresses that are remembered. A full set is emptied.
const FAMILIAR_MAX: usize = 10_000;
/// The longest wait for the pool. The gRPC API ends a call without a credential after five seconds.
const WAIT_MAX: Duration = Duration::from_secs(3);

pub(super) struct Hasher {
    /// Only its queues are used. It is not the broker's, so that devices cannot delay people.
    pool: Passwords,
    attempts: Tally,
    /// Only completed checks count here, so a flood cannot fill the table.
    failures: Tally,
    /// The addresses with many failures that have a check under way.
    queued: Pool,
    /// The names and addresses of right passwords.
    familiar: Mutex<HashSet<(String, Subnet)>>,
}

impl Default for Hasher {
    fn default() -> Self {
        let (pool, attempts, failures, familiar) = Default::default();
        let queued = Pool::new("sign-ins of noisy addresses", usize::MAX).with_share(1);
        Self { pool, attempts, failures, queued, familiar }
    }
}

impl Hasher {
    /// The hash of a new password. `field` names it in the error if it is too short or too long.
    pub(super) async fn hash(&self, field: &str, password: &str) -> Result<String, Problem> {
        if looks_like_hash(password) {
            let problem = "this is the hash of a password: give the password itself";
            return Err(Invalid::new(field, problem).into());
        }
        if !PASSWORD_CHARACTERS.contains(&password.chars().count()) {
            let (min, max) = PASSWORD_CHARACTERS.into_inner();
            return Err(Invalid::new(field, format!("use {min} to {max} characters")).into());
        }
        let password = password.to_owned();
        self.run(current_holder(), || false, move || hash(&password)).await
    }

    /// Whether `known` is the hash of the password. Fails if there were too many attempts, or if the node is too busy.
    pub(super) async fn check(
        &self,
        (name, address): (&str, IpAddr),
        known: Option<String>,
        password: &str,
    ) -> Result<bool, Problem> {
        let subnet = Subnet::of(address);
        let is_familiar = self.familiar.lock().contains(&(name.to_owned(), subnet));
        let is_noisy = || !is_familiar && self.failures.count(subnet) >= ADDRESS_FAILURES_MAX;
        let holder = Holder::Address(subnet);
        let place = is_noisy().then(|| self.queued.try_take(&holder, 1));
        let _place = place.transpose().map_err(|_| too_many())?;
        // The attempt counts before the check, so that parallel guesses get no more than sequential ones.
        if self.attempts.add((name, subnet)) > ATTEMPTS_MAX {
            return Err(too_many());
        }
        let is_suspect = || is_noisy() || !is_familiar && self.failures.count(name) >= ATTEMPTS_MAX;
        let password = password.to_owned();
        let is_right =
            self.run(holder, is_suspect, move || verify(known.as_deref(), &password)).await?;
        if is_right {
            self.attempts.forget((name, subnet));
            let mut familiar = self.familiar.lock();
            if familiar.len() >= FAMILIAR_MAX {
                familiar.clear();
            }
            familiar.insert((name.to_owned(), subnet));
        } else {
            self.failures.add(name);
            self.failures.add(subnet);
        }
        Ok(is_right)
    }

    async fn run<T: Send + 'static>(
        &self,
        holder: Holder,
        is_suspect: impl Fn() -> bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let busy = || {
            let text = "this node checks too many passwords now: try again";
            Problem::new(Class::Unavailable, "BUSY", text)
        };
        let permit = timeout(WAIT_MAX, self.pool.turn(holder, is_suspect)).await;
        let permit = permit.map_err(|_| busy())?;
        // The permit ends with the work, even if the client has gone.
        let work = move || {
            let _permit = permit;
            work()
        };
        spawn_blocking(work).await.map_err(|_| busy())
    }
}

/// The defaults are those that OWASP recommends: Argon2id with 19 MiB, two passes and one lane.
fn hash(password: &str) -> String {
    let salt = SaltString::encode_b64(&rand::random::<[u8; 16]>()).expect("16 bytes are a salt");
    let hash = Argon2::default().hash_password(password.as_bytes(), &salt);
    hash.expect("the default parameters are valid").to_string()
}

fn verify(known: Option<&str>, password: &str) -> bool {
    let Some(known) = known.and_then(|known| PasswordHash::new(known).ok()) else {
        std::hint::black_box(hash(password));
        return false;
    };
    Argon2::default().verify_password(password.as_bytes(), &known).is_ok()
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{Instant, advance};

    use super::*;

    const RIGHT: &str = "correct horse battery";

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[tokio::test]
    async fn a_password_is_long_and_is_stored_as_salted_argon2id() {
        let hasher = Hasher::default();
        let known = hasher.hash("password", RIGHT).await.expect("it is long enough");
        assert!(known.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{known}");
        assert_ne!(known, hash(RIGHT));
        assert!(verify(Some(&known), RIGHT) && !verify(Some(&known), "wrong"));
        assert!(!verify(None, "") && !verify(Some("no hash"), ""));
        for wrong in ["eleven char".to_owned(), "x".repeat(257)] {
            let problem = hasher.hash("password", &wrong).await.expect_err("its length");
            assert!(problem.text.ends_with("use 12 to 256 characters"), "{}", problem.text);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_guesser_gets_ten_attempts_a_minute_and_does_not_lock_the_owner_out() {
        let (hasher, known) = (Hasher::default(), hash(RIGHT));
        let check =
            |last, password| hasher.check(("ada", address(last)), Some(known.clone()), password);
        let burst = join_all((0..100).map(|_| check(1, "guess"))).await;
        assert_eq!(burst.iter().filter(|answer| **answer == Ok(false)).count(), 10);
        assert_eq!(check(1, RIGHT).await, Err(too_many()), "a refusal reveals nothing");

        let began = Instant::now();
        assert_eq!(check(2, RIGHT).await, Ok(true));
        assert!(!began.elapsed().is_zero(), "other addresses wait in the slow queue");
        let began = Instant::now();
        assert_eq!(hasher.check(("bob", address(1)), None, RIGHT).await, Ok(false));
        assert!(began.elapsed().is_zero(), "other names do not");

        advance(Duration::from_mins(1)).await;
        assert_eq!(check(1, RIGHT).await, Ok(true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_one_address_takes_one_place_in_the_slow_queue() {
        let (hasher, known) = (Hasher::default(), hash(RIGHT));
        let ada = |last| hasher.check(("ada", address(last)), Some(known.clone()), RIGHT);
        assert_eq!(ada(1).await, Ok(true));
        for _ in 0..ADDRESS_FAILURES_MAX {
            hasher.failures.add(Subnet::of(address(1)));
            hasher.failures.add("ada");
        }
        let names: Vec<_> = (0..100).map(|number| format!("user-{number}")).collect();
        let flood = names.iter().map(|name| hasher.check((name, address(1)), None, "guess"));
        let (flood, beside_it, elsewhere) = tokio::join!(join_all(flood), ada(1), ada(2));
        assert_eq!(flood.iter().filter(|answer| **answer == Err(too_many())).count(), 99);
        assert_eq!((beside_it, elsewhere), (Ok(true), Ok(true)));
        assert_eq!(hasher.queued.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_tries_many_names_is_slowed_down() {
        let hasher = Hasher::default();
        for _ in 1..ADDRESS_FAILURES_MAX {
            hasher.failures.add(Subnet::of(address(1)));
        }
        for (name, last, waits) in [("ada", 1, false), ("bob", 1, true), ("eve", 2, false)] {
            let began = Instant::now();
            assert_eq!(hasher.check((name, address(last)), None, "guess").await, Ok(false));
            assert_eq!(!began.elapsed().is_zero(), waits, "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_right_password_forgives_earlier_attempts() {
        let (hasher, known) = (Hasher::default(), hash(RIGHT));
        for _ in 1..ATTEMPTS_MAX {
            hasher.attempts.add(("ada", Subnet::of(address(1))));
        }
        for _ in 0..2 {
            let checked = hasher.check(("ada", address(1)), Some(known.clone()), RIGHT).await;
            assert_eq!(checked, Ok(true));
        }
    }
}
