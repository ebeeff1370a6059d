//! Ends a connection when the policy, certificate authority or MQTT user that it rests on is changed or removed.
//!
//! A node learns of the change within moments. A node that was cut off learns of it when it is connected again.

use std::pin::Pin;
use std::sync::Arc;

use drover_base::credentials::Grant;
use drover_core::definitions::{Definition, Trust};
use tokio::sync::watch;

/// Completes when the grant no longer holds.
pub type Revocation = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(super) fn of(grant: Grant, trust: watch::Receiver<Arc<Trust>>) -> Revocation {
    unless(move |trust| grant.holds(trust), trust)
}

/// Any change of a user revokes its logins. Putting the same content again does not.
pub(super) fn of_user(user: &Arc<Definition>, trust: watch::Receiver<Arc<Trust>>) -> Revocation {
    let user = Arc::clone(user);
    let is_same = move |trust: &Trust| {
        trust.mqtt_users.get(&user.name).is_some_and(|now| now.mqtt_user() == user.mqtt_user())
    };
    unless(is_same, trust)
}

/// The first poll checks the current state, so a change since the credential was checked is not missed.
fn unless(
    holds: impl Fn(&Trust) -> bool + Send + 'static,
    mut trust: watch::Receiver<Arc<Trust>>,
) -> Revocation {
    Box::pin(async move {
        if trust.wait_for(move |trust| !holds(trust)).await.is_err() {
            // The node is stopping and closes its connections anyway.
            std::future::pending::<()>().await;
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use drover_core::access::Permission;
    use drover_core::definitions::Policy;
    use drover_core::device::Key;
    use futures::FutureExt;

    use super::*;

    fn key(letter: u8) -> Key {
        Key::new(vec![letter; 32]).expect("32 bytes")
    }

    /// One policy that may connect devices.
    fn trust(primary: u8, secondary: u8) -> Arc<Trust> {
        let permissions = BTreeSet::from([Permission::DeviceConnect]);
        let policy =
            Policy { primary: key(primary), secondary: key(secondary), permissions, scope: None };
        let policies = BTreeMap::from([("device".to_owned(), policy)]);
        Arc::new(Trust { policies, ..Trust::default() })
    }

    fn by(letter: u8) -> Grant {
        Grant::Policy { name: "device".to_owned(), key: key(letter) }
    }

    #[test]
    fn a_right_ends_with_the_key_that_it_was_signed_with_and_not_with_the_other_one() {
        let (change, seen) = watch::channel(trust(1, 2));
        let mut revocation = of(by(1), seen);
        assert_eq!((&mut revocation).now_or_never(), None);
        change.send_replace(trust(3, 1));
        assert_eq!((&mut revocation).now_or_never(), None, "it is the secondary one now");
        change.send_replace(trust(3, 4));
        assert_eq!((&mut revocation).now_or_never(), Some(()));
    }

    #[test]
    fn a_right_that_ended_before_anybody_waited_is_found_ended() {
        let (change, seen) = watch::channel(trust(1, 2));
        let revocation = of(by(1), seen);
        change.send_replace(trust(3, 4));
        assert_eq!(revocation.now_or_never(), Some(()));
    }

    #[test]
    fn the_end_of_the_node_is_no_revocation() {
        let (change, seen) = watch::channel(trust(1, 2));
        let revocation = of(by(1), seen);
        drop(change);
        assert_eq!(revocation.now_or_never(), None);
    }
}
