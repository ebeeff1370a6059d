//! Permits for long streams, shared so that no caller can take all of them. Policies and users have `max` permits each.
//!
//! One half of the policies' permits is reserved for them in equal shares. The other half goes to whichever policy asks
//! first. So one policy can have many streams, and every other policy still finds its share free.
//!
//! Users are too many for shares. A user gets at most half of the permits that the other users have left.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

#[derive(Debug)]
pub(super) struct Permits {
    max: usize,
    /// Permits in use. Holders without any are not listed.
    taken: Mutex<BTreeMap<Holder, usize>>,
}

/// A caller, by its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    Policy(String),
    User(String),
}

/// One permit; dropping it frees the permit.
#[derive(Debug)]
pub(super) struct Permit {
    permits: Arc<Permits>,
    holder: Holder,
}

impl Permits {
    pub(super) fn new(max: usize) -> Self {
        Self { max, taken: Mutex::default() }
    }

    /// `None` if the holder has all the permits that it can get now. `policies` is their number in the cluster.
    pub(super) fn take(self: &Arc<Self>, holder: Holder, policies: usize) -> Option<Permit> {
        let common = self.max / 2;
        let share = (self.max - common) / policies.max(1);
        let mut taken = self.taken();
        let own = taken.get(&holder).copied().unwrap_or(0);
        let is_user = |holder: &Holder| matches!(holder, Holder::User(_));
        let alike = taken.iter().filter(|(other, _)| is_user(other) == is_user(&holder));
        let counts = alike.map(|(_, count)| *count);
        let has_room = if is_user(&holder) {
            own + counts.sum::<usize>() < self.max
        } else {
            own < share || counts.map(|count| count.saturating_sub(share)).sum::<usize>() < common
        };
        if !has_room {
            return None;
        }
        taken.insert(holder.clone(), own + 1);
        Some(Permit { permits: Arc::clone(self), holder })
    }

    fn taken(&self) -> MutexGuard<'_, BTreeMap<Holder, usize>> {
        self.taken.lock()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.permits.taken();
        match taken.get_mut(&self.holder) {
            Some(own) if *own > 1 => *own -= 1,
            Some(_) | None => {
                taken.remove(&self.holder);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes permits until the policy gets no more.
    fn take_all(permits: &Arc<Permits>, policy: &str, policies: usize) -> Vec<Permit> {
        std::iter::from_fn(|| permits.take(Holder::Policy(policy.to_owned()), policies)).collect()
    }

    #[test]
    fn policies_that_take_all_they_can_leave_a_share_for_each_other_one() {
        for (policies, first, others) in [(1, 1_000, 0), (5, 600, 100), (64, 507, 7)] {
            let permits = Arc::new(Permits::new(1_000));
            let greedy = take_all(&permits, "greedy", policies);
            assert_eq!(greedy.len(), first, "the first of {policies}");
            let mut held = Vec::new();
            for number in 1..policies {
                held.push(take_all(&permits, &format!("policy-{number}"), policies));
                assert_eq!(held[number - 1].len(), others, "number {number} of {policies}");
            }
        }
    }

    #[test]
    fn a_user_leaves_room_for_other_users_and_all_users_leave_the_policies_theirs() {
        let permits = Arc::new(Permits::new(1_000));
        let greedy = take_all(&permits, "caller-0", 5);
        let of_user = |number: usize| -> Vec<Permit> {
            let user = Holder::User(format!("caller-{number}"));
            std::iter::from_fn(|| permits.take(user.clone(), 5)).collect()
        };
        let held: Vec<_> = (0..1_000).map(of_user).collect();
        let counts: Vec<_> = held.iter().map(Vec::len).collect();
        assert_eq!(counts[..3], [500, 250, 125]);
        assert_eq!(counts.iter().sum::<usize>(), 1_000);
        assert_eq!(take_all(&permits, "other", 5).len(), 100);
        drop(greedy);
        assert_eq!(take_all(&permits, "other", 5).len(), 600);
    }

    #[test]
    fn a_permit_that_is_given_back_can_be_taken_again() {
        let permits = Arc::new(Permits::new(4));
        let first = take_all(&permits, "a", 2);
        assert_eq!(first.len(), 3);
        drop(first);
        assert!(permits.taken().is_empty(), "nothing is kept of a policy without streams");
        assert_eq!(take_all(&permits, "b", 2).len(), 3);
    }
}
