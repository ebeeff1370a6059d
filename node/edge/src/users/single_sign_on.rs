//! Signs in a person whom an identity provider vouches for. Each sign-in creates or updates the user, with the rights of their groups.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::admission::{Holder, Pool, Subnet};
use drover_cluster::hub::audit::acting;
use drover_core::audit::ActorKind;
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Definition, IdentityProvider, Kind, User};
use drover_core::documents::{members, text};
use tokio::time::{sleep, timeout};

use super::oidc::{Attempt, Person};
use super::sessions::{self, Grant, Origin};
use super::tally::{Tally, too_many};
use crate::service::authorization::{denied, unauthenticated};
use crate::service::problem::Problem;

/// Failed callbacks from one address in a minute. Each costs the provider a request.
const FAILURES_MAX: u32 = 60;
/// The time between two callbacks from addresses with more failures, and their longest wait.
const SUSPECT_PAUSE: Duration = Duration::from_millis(200);
const WAIT_MAX: Duration = Duration::from_secs(20);

static FAILURES: LazyLock<Tally> = LazyLock::new(Tally::default);
static SUSPECTS: LazyLock<Pool> = LazyLock::new(|| Pool::new("delayed sign-on callbacks", 1));
static CALLBACKS: LazyLock<Pool> = LazyLock::new(|| Pool::new("sign-on callbacks", 32));

/// The URL at the provider to which the browser goes.
pub async fn begin(cluster: &Cluster, attempt: &Attempt) -> Result<String, Problem> {
    // Any web site can choose the name in a link, so the error must not put it on the sign-in page.
    let stored = cluster.definition(Kind::IdentityProvider, &attempt.provider);
    let stored = stored.map_err(|_| unauthenticated("this hub has no such identity provider"))?;
    attempt.url(provider(&stored)).await.map_err(unauthenticated)
}

/// Redeems the provider's code, opens a session, and returns its token. The caller has checked the `state` and the redirect URI.
pub async fn finish(
    cluster: &Cluster,
    attempt: &Attempt,
    code: &str,
    issuer: Option<&str>,
    origin: &Origin,
) -> Result<String, Problem> {
    let stored = cluster.definition(Kind::IdentityProvider, &attempt.provider)?;
    let subnet = Subnet::of(origin.address);
    slow_down(subnet).await?;
    // Failures count only afterwards, so a burst must not reach the provider all at once.
    let _turn = CALLBACKS.take_within(&Holder::Address(subnet), 1, WAIT_MAX).await?;
    let person = attempt.redeem(provider(&stored), code, issuer).await.map_err(|text| {
        FAILURES.add(subnet);
        unauthenticated(text)
    })?;
    let user = admit(cluster, &stored, person, origin).await?;
    Grant::new(cluster, &user, Some(&stored)).open(cluster, origin).await
}

/// Delays an address with many failures. It is not refused, because many people may share it.
async fn slow_down(subnet: Subnet) -> Result<(), Problem> {
    if FAILURES.count(subnet) >= FAILURES_MAX {
        let _turn = timeout(WAIT_MAX, SUSPECTS.take(&Holder::Address(subnet), 1))
            .await
            .map_err(|_| too_many())?;
        sleep(SUSPECT_PAUSE).await;
    }
    Ok(())
}

fn provider(stored: &Definition) -> &IdentityProvider {
    stored.identity_provider().expect("it was found by its kind")
}

/// The user of a person. It keeps its first name, even if the provider's name for the person changes.
async fn admit(
    cluster: &Cluster,
    stored: &Definition,
    person: Person,
    origin: &Origin,
) -> Result<Arc<Definition>, Problem> {
    let is_same = |user: &User| {
        user.provider.as_ref() == Some(&stored.name) && user.subject == person.subject
    };
    let users = cluster.all_definitions(Kind::User);
    let known = users.into_iter().find(|known| known.user().is_some_and(is_same));
    let name = known.as_ref().map_or_else(|| User::legal_name(&person.name), |it| it.name.clone());
    let groups: Vec<_> = person.groups.iter().map(String::as_str).collect();
    let Some(rights) = provider(stored).rights(&groups) else {
        // The person has lost access, also in other browsers.
        for session in known.map(|_| sessions::list(cluster, Some(&name))).unwrap_or_default() {
            sessions::end(cluster, &session.name).await?;
        }
        let sent = if groups.is_empty() { "none".to_owned() } else { groups.join(", ") };
        return Err(denied(format!(
            "{name} is in no group that has a role at this hub: ask an administrator. The groups are: {sent}"
        )));
    };
    let mut document = rights.document();
    document.extend(members([
        ("fullName", text(User::legal_full_name(&person.full_name))),
        ("provider", text(&stored.name)),
        ("subject", text(&person.subject)),
    ]));
    if let Some(known) = &known {
        User::keep_preferences(&mut document, known.content.document());
    }
    let is_unchanged = User::keep_sessions(&mut document, known.as_deref());
    let if_match = match known {
        Some(known) if known.user().is_some_and(|user| user.is_disabled) => {
            return Err(denied(format!("the user {name} is disabled: ask an administrator")));
        }
        Some(known) if is_unchanged => return Ok(known),
        Some(known) => Condition::Match(known.etag),
        // Many providers let people choose their names, so a name must not lead to another person's account.
        None if cluster.definition(Kind::User, &name).is_ok() => {
            let text =
                format!("another user has the name {name}: ask an administrator to delete it");
            return Err(denied(text));
        }
        None => ABSENT,
    };
    let actor = Arc::new(origin.actor(ActorKind::User, &name));
    Ok(acting(actor, cluster.define(Kind::User, &name, if_match, document)).await?)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use futures::FutureExt as _;
    use futures::future::join_all;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callbacks_from_an_address_with_many_failures_take_turns_for_a_minute() {
        let [noisy, quiet] = [1, 2].map(|last: u8| Subnet::of(IpAddr::from([10, 0, 0, last])));
        for _ in 0..FAILURES_MAX {
            assert_eq!(slow_down(noisy).now_or_never(), Some(Ok(())));
            FAILURES.add(noisy);
        }
        assert_eq!(slow_down(quiet).now_or_never(), Some(Ok(())));
        let flood = join_all((0..200).map(|_| slow_down(noisy))).await;
        let passed = flood.iter().filter(|answer| answer.is_ok()).count();
        assert!((95..=105).contains(&passed), "five a second for 20 seconds, not {passed}");
        assert_eq!(flood.last(), Some(&Err(too_many())));
        advance(Duration::from_mins(1)).await;
        assert_eq!(slow_down(noisy).now_or_never(), Some(Ok(())));
    }
}
